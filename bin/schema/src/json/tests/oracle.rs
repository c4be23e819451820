//! Comparisons with the `jsonschema` crate.

use referencing::Draft;

use super::*;

const DRAFTS: [(Draft, fn(&Value) -> bool); 5] = [
    (Draft::Draft4, jsonschema::draft6::meta::is_valid),
    (Draft::Draft6, jsonschema::draft6::meta::is_valid),
    (Draft::Draft7, jsonschema::draft7::meta::is_valid),
    (Draft::Draft201909, jsonschema::draft201909::meta::is_valid),
    (Draft::Draft202012, jsonschema::draft202012::meta::is_valid),
];

/// The corpus, followed by mutations of it.
fn documents(count: u64) -> Vec<Value> {
    let corpus = corpus();
    let mutated = (0..count).map(|seed| {
        let mut random = Random(seed);
        let mut value = corpus[random.below(corpus.len())].clone();
        (0..=random.below(3)).for_each(|_| random.mutate(&mut value, &corpus));
        value
    });
    corpus.iter().cloned().chain(mutated).collect()
}

#[track_caller]
fn assert_agreement(verdicts: [usize; 2], differences: &[String]) {
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(verdicts.iter().all(|count| *count > 1000), "{verdicts:?}");
}

/// Crosses every keyword of the meta-schemas with the outline of every value in the documents.
#[test]
fn keywords_agree_with_jsonschema() {
    let mut keywords = Vec::new();
    for document in meta::BUNDLED {
        keywords.extend(document["properties"].as_object().unwrap().keys());
    }
    keywords.sort();
    keywords.dedup();
    let scalars = json!([null, true, -1, -0.5, 0, 0.5, 1, "a", "null", [], {}]);
    let mut pending = documents(2000);
    for first in scalars.as_array().unwrap() {
        pending.extend([json!([first]), json!([first, "string"]), json!([first, {}])]);
    }
    let mut outlines = std::collections::BTreeMap::new();
    while let Some(value) = pending.pop() {
        let outline = meta::outline(&meta::convert(&value).unwrap(), 2);
        outlines.insert(outline.to_string(), outline);
        match value {
            Value::Array(items) => pending.extend(items),
            Value::Object(members) => pending.extend(members.into_values()),
            _ => {}
        }
    }
    let (mut verdicts, mut differences) = ([0; 2], Vec::new());
    for (draft, theirs) in DRAFTS {
        for keyword in keywords.iter().filter(|name| {
            draft.is_known_keyword(name) || matches!(name.as_str(), "title" | "description")
        }) {
            // The identifiers and references of a schema may be any string.
            let is_identifier = keyword.starts_with('$') && *keyword != "$defs";
            for outline in outlines
                .values()
                .filter(|value| !(is_identifier && value.is_string()))
            {
                let schema = json!({ *keyword: outline });
                let ours = meta::is_valid(draft, &schema).unwrap();
                verdicts[usize::from(ours)] += 1;
                if ours != theirs(&schema) {
                    differences.push(format!("{draft:?} {schema}: {ours}"));
                }
            }
        }
    }
    assert_agreement(verdicts, &differences);
}

#[test]
fn records_agree_with_jsonschema() {
    with_stack(STACK_BYTES, || {
        let records = corpus();
        let (mut verdicts, mut differences) = ([0; 2], Vec::new());
        for schema in documents(2000) {
            let ours = JsonSchema::parse(&schema.to_string(), &[]);
            let Some(ours) = ours.ok().filter(|ours| ours.validate().is_ok()) else {
                continue;
            };
            let graph = ours.graph().unwrap();
            // `jsonschema` obeys `$schema` in any subschema, but the drafts allow it only at the root of a resource.
            let mut subschemas = graph.nodes[1..].iter().map(|node| &node.json);
            if subschemas.any(|json| json.get("$schema").is_some() && json.get("$id").is_none()) {
                continue;
            }
            let options = jsonschema::options()
                .with_draft(graph.nodes[0].scope.draft)
                .should_validate_formats(false);
            // `jsonschema` tolerates fewer departures from the meta-schemas.
            let Ok(theirs) = options.build(&schema) else {
                continue;
            };
            for record in &records {
                // Cycles and patterns that need backtracking have no verdict.
                let Ok(ours) = record::is_valid(graph, &meta::convert(record).unwrap()) else {
                    continue;
                };
                verdicts[usize::from(ours)] += 1;
                if ours != theirs.is_valid(record) {
                    differences.push(format!("{schema} | {record}: {ours}"));
                    break;
                }
            }
        }
        assert_agreement(verdicts, &differences);
    });
}
