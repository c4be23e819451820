//! Feeds mutated source, descriptors and records to every method. `PROTOBUF_SEEDS` sets the number of rounds.

use base64::Engine;

use super::*;

const WORDS: &str = "{ } [ ] < > ( ) ; , . - = : / 0 1 2 -0.0 1e999 1e30 0x7fffffff 18446744073709551615 nan inf \
    null true max group map stream optional repeated required default json_name map_entry packed message \
    uninterpreted_option bytes float RelatedEntry SpareLidsEntry Slot 'é' \"\" \"é\" {} []";

struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = (self.0 ^ (self.0 >> 29))
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        (self.0 >> 33) as usize % bound
    }

    fn text(&mut self, text: &str) -> String {
        let mut tokens: Vec<_> = lexer::Lexer::new(text).collect();
        let words: Vec<_> = WORDS.split(' ').collect();
        for _ in 0..=self.below(5) / 3 {
            let at = self.below(tokens.len());
            match self.below(6) {
                0 => tokens[at] = "",
                1 => tokens.insert(at, words[self.below(words.len())]),
                2 => tokens[at] = tokens[self.below(tokens.len())],
                _ => tokens[at] = words[self.below(words.len())],
            }
        }
        // JSON allows no space after a sign.
        tokens.join(" ").replace("- ", "-")
    }

    fn bytes(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for _ in 0..=self.below(2) {
            let at = self.below(bytes.len());
            match self.below(3) {
                0 => bytes[at] = self.below(20) as u8,
                _ => bytes[at] ^= 1 << self.below(8),
            }
        }
        bytes
    }
}

/// Returns how many of the conversions succeeded.
fn convert(schema: &ProtobufSchema, json: &str, payload: &[u8]) -> usize {
    let encoded = schema
        .encode(json, None)
        .and_then(|payload| schema.decode(&payload));
    let decoded = schema
        .decode(payload)
        .and_then(|json| schema.encode(&json, None));
    usize::from(encoded.is_ok()) + usize::from(decoded.is_ok())
}

fn check(text: &str, original: &ProtobufSchema) -> Option<ProtobufSchema> {
    let names = ProtobufSchema::record_names(text);
    let mutant = ProtobufSchema::parse(text, &[]).ok()?;
    names.unwrap();
    let canonical = mutant.canonical();
    let again = ProtobufSchema::parse(&canonical, &[]).expect(&canonical);
    assert_eq!(again.canonical(), canonical);
    assert_eq!(again.incompatibilities(&mutant), Ok(vec![]));
    mutant.incompatibilities(original).unwrap();
    original.incompatibilities(&mutant).unwrap();
    let (normalized, descriptor) = (mutant.normalized(), mutant.formatted("serialized"));
    if mutant.validate().is_ok() {
        assert_eq!(schema(&normalized).normalized(), normalized);
        assert_eq!(
            schema(&descriptor.unwrap()).incompatibilities(&mutant),
            Ok(vec![])
        );
    }
    Some(mutant)
}

#[test]
fn mutated_inputs_never_panic() {
    let seeds = std::env::var("PROTOBUF_SEEDS").map_or(20, |count| count.parse().unwrap());
    let (mut parsed, mut converted) = (0, 0);
    for (text, json) in [(LEGACY, CRATE), (MODERN, EVENT)] {
        let original = schema(text);
        let payload = original.encode(json, None).unwrap();
        let descriptor = base64::engine::general_purpose::STANDARD
            .decode(serialized(text))
            .unwrap();
        for seed in 0..seeds {
            println!("seed {seed}");
            let mut random = Random(seed);
            for text in [
                random.text(text),
                limits::base64(&random.bytes(&descriptor)),
            ] {
                if let Some(mutant) = check(&text, &original) {
                    parsed += 1;
                    converted += convert(&mutant, json, &payload);
                }
            }
            for _ in 0..5 {
                let corrupt = String::from_utf8_lossy(&random.bytes(json.as_bytes())).into_owned();
                for json in [random.text(json), corrupt] {
                    converted += convert(&original, &json, &random.bytes(&payload));
                }
            }
        }
    }
    println!("{parsed} schemas parsed, {converted} records converted");
    assert!(parsed > 0 && converted > 0);
}
