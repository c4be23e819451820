//! Turns a schema file and its flags into the body of a registry request.

use millrace_common::failure::Failure;
use millrace_plumbing::input::read_file_or_stdin;
use millrace_plumbing::text::decode;
use millrace_schema::types::TEXT_BYTES_MAX;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

#[derive(clap::Args)]
pub struct SchemaFile {
    /// The schema; - for standard input
    file: PathBuf,
    /// Type of the schema [default: by the extension .avsc or .proto, or json if it has a $schema]
    #[arg(long = "type", value_name = "TYPE", ignore_case = true, value_parser = ["avro", "protobuf", "json"])]
    format: Option<String>,
    /// A schema that this one imports (repeatable)
    #[arg(long, value_name = "NAME=SUBJECT:VERSION", value_parser = reference)]
    reference: Vec<Value>,
}

fn reference(text: &str) -> Result<Value, &'static str> {
    let parse = || {
        let (name, target) = text.split_once('=')?;
        let (subject, version) = target.rsplit_once(':')?;
        Some(json!({"name": name, "subject": subject, "version": version.parse::<u32>().ok()?}))
    };
    parse()
        .ok_or("expected NAME=SUBJECT:VERSION with a version number, such as money.proto=money:1")
}

pub fn read(path: &Path, bytes_max: usize) -> Result<Vec<u8>, Failure> {
    let shown = path.display();
    read_file_or_stdin(path, bytes_max as u64)
        .map_err(|error| Failure::new(format!("cannot read {shown}: {error}")))?
        .ok_or_else(|| Failure::new(format!("{shown} exceeds {bytes_max} bytes")))
}

impl SchemaFile {
    pub fn request(&self) -> Result<Value, Failure> {
        let name = self.file.display();
        let text = decode(&read(&self.file, TEXT_BYTES_MAX)?)
            .map_err(|why| Failure::new(format!("cannot read {name}: {why}")))?;
        let has_extension = |wanted: &str| {
            self.file
                .extension()
                .is_some_and(|own| own.eq_ignore_ascii_case(wanted))
        };
        let format = match &self.format {
            Some(given) => given,
            None if has_extension("avsc") => "avro",
            None if has_extension("proto") => "protobuf",
            None if serde_json::from_str::<Value>(&text)
                .is_ok_and(|root| root.get("$schema").is_some()) =>
            {
                "json"
            }
            // `{"type": "string"}` is valid in both Avro and JSON Schema.
            None => {
                return Err(
                    Failure::new(format!("cannot tell the schema type of {name}"))
                        .with_advice("Add --type avro, protobuf or json."),
                );
            }
        };
        Ok(
            json!({"schema": text, "schemaType": format.to_ascii_uppercase(), "references": self.reference}),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latin_1_is_rejected_with_its_line() {
        let file = std::env::temp_dir().join(format!("millrace-{}.avsc", uuid::Uuid::new_v4()));
        std::fs::write(&file, b"{\"type\": \"string\",\r\n\"doc\": \"gr\xfcn\"}").unwrap();
        let schema = SchemaFile {
            file,
            format: None,
            reference: Vec::new(),
        };
        let failure = schema.request().unwrap_err().to_string();
        std::fs::remove_file(&schema.file).unwrap();
        assert!(
            failure.contains("line 2 has a character that is not UTF-8"),
            "{failure}"
        );
    }
}
