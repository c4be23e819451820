//! Fuzzes the schema registry: its log, the three formats, and records.
//!
//! The input is a byte for the format, and then these fields, separated by 0x1e: a referenced schema, a stored schema, a new schema,
//! a record, and a key and a value of `_schemas`.

use millrace_meta::Image;
use millrace_registry::codec::{Codecs, Notation};
use millrace_registry::{Access, Request, State, handle};
use millrace_schema::Format;
use millrace_types::node_id::NodeId;
use serde_json::json;
use std::sync::Arc;

pub fn schemas(input: &[u8]) {
    let Some((format, input)) = input.split_first() else {
        return;
    };
    let (format, mut fields) = (
        Format::ALL[usize::from(*format) % 3],
        input.split(|byte| *byte == 0x1e),
    );
    let [referenced, stored, new, record, key, value] =
        std::array::from_fn(|_| fields.next().unwrap_or_default());
    // The referenced schema references itself.
    let content = |text| json!({"schemaType": format, "schema": String::from_utf8_lossy(text), "references": [{"name": "dep", "subject": "dep", "version": 1}]});
    let mut state = State::default();
    for (id, subject, text) in [(1, "dep", referenced), (2, "s", stored)] {
        let (key, mut value) = (
            json!({"keytype": "SCHEMA", "subject": subject, "version": 1}),
            content(text),
        );
        (value["subject"], value["version"], value["id"]) = (subject.into(), 1.into(), id.into());
        state
            .replay(
                key.to_string().as_bytes(),
                Some(value.to_string().as_bytes()),
            )
            .expect("any text can be stored");
    }
    let _may_be_skipped = state.replay(key, Some(value));
    let request = Request {
        method: "POST".into(),
        path: ["subjects", "s", "versions"].map(String::from).into(),
        query: Vec::new(),
        body: content(new).to_string().into(),
        access: Access {
            image: Arc::new(
                Image::new("fuzz".into(), NodeId(1), Arc::default())
                    .expect("the defaults are valid"),
            ),
            principal: "User:ANONYMOUS".into(),
            address: [127, 0, 0, 1].into(),
        },
        accepts_new_fields: false,
    };
    if let Ok(first) = handle(&state, &request, &|| false) {
        for record in &first.records {
            state
                .replay(&record.key, record.value.as_deref())
                .expect("the registry reads its own records");
        }
        let again = handle(&state, &request, &|| false).expect("a registered schema is valid");
        assert_eq!((again.body, again.records), (first.body, Vec::new()));
    }
    let codecs = Codecs::default();
    for codec in state
        .all()
        .filter_map(|version| codecs.get(&state, version).ok())
    {
        let _may_fail = codec.field_type(&String::from_utf8_lossy(key), None);
        let encoded = codec
            .encode(record, Notation::Json, None)
            .map_or_else(|_| record.to_vec(), |bytes| bytes[5..].to_vec());
        if let Ok(json) = codec.decode(&encoded) {
            serde_json::from_str::<&serde_json::value::RawValue>(&json)
                .expect("a decoded record is JSON");
        }
    }
}
