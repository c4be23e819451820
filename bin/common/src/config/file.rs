//! Reads the file of `--config`: Millrace's TOML, or Kafka's `server.properties`.

use super::Settings;
use crate::failure::Failure;
use crate::units::NameValues;
use crate::user_input::visible_lines;
use millrace_meta::config::broker_config_def;
use millrace_plumbing::properties;
use millrace_plumbing::text::decode;
use std::path::Path;

/// A configuration file is read whole; a larger one is a mistake.
const FILE_BYTES_MAX: u64 = 1 << 20;

const TOML_KEYS: &str = "The keys are the flags of `millrace serve --help` without the leading dashes. Kafka's settings \
                         belong in the table [set]; quote a name that another one extends, such as \"max.connections\".";

pub(super) fn read_file(path: &Path) -> Result<Settings, Failure> {
    let failed = |why: String| {
        let path = path.display();
        Failure::new(format!("cannot use the configuration file {path}: {why}"))
    };
    let metadata = std::fs::metadata(path).map_err(|e| failed(e.to_string()))?;
    if metadata.len() > FILE_BYTES_MAX {
        let size = metadata.len();
        return Err(failed(format!(
            "the file has {size} bytes, more than the limit of {FILE_BYTES_MAX}"
        )));
    }
    let bytes = std::fs::read(path).map_err(|e| failed(e.to_string()))?;
    let toml = decode(&bytes).map_err(failed);
    let toml =
        toml.and_then(|text| parse_file(&text).map_err(|why| failed(why).with_advice(TOML_KEYS)));
    // Valid TOML is TOML, whatever the file is called.
    if toml.is_ok() {
        return toml;
    }
    if let Some(flag) = flag_among_properties(path, &bytes) {
        return Err(failed(format!(
            "{flag} is Millrace's own setting, but a properties file takes only Kafka's"
        ))
        .with_advice(format!(
            "Remove the line and pass --{flag}, or use a TOML file with Kafka's settings in the table [set]."
        )));
    }
    if !is_properties(path, &bytes) {
        return toml;
    }
    let pairs = properties::parse(&bytes).map_err(failed)?.into_iter();
    Ok(Settings {
        set: vec![NameValues(pairs.collect())],
        ..Settings::default()
    })
}

/// Parses the text of a TOML configuration file.
pub fn parse_file(text: &str) -> Result<Settings, String> {
    toml::from_str(text).map_err(|e| visible_lines(e.to_string().trim_end()))
}

/// Almost any text parses as properties, so TOML with a mistake in it must not pass for them: its settings would be ignored.
fn is_properties(path: &Path, bytes: &[u8]) -> bool {
    let Ok(properties) = properties::parse(bytes) else {
        return has_extension(path, "properties");
    };
    let has_table = properties.keys().any(|name| name.starts_with('['));
    let has_kafka_setting = properties
        .keys()
        .any(|name| broker_config_def(name).is_some());
    !has_extension(path, "toml")
        && !has_table
        && first_flag(properties.keys()).is_none()
        && (has_kafka_setting || has_extension(path, "properties"))
}

/// The first of Millrace's own settings in a file that is named `*.properties` and has no TOML table.
fn flag_among_properties(path: &Path, bytes: &[u8]) -> Option<String> {
    let properties = properties::parse(bytes).ok()?;
    let has_table = properties.keys().any(|name| name.starts_with('['));
    if has_table || !has_extension(path, "properties") {
        return None;
    }
    first_flag(properties.keys())
}

fn first_flag<'a>(mut names: impl Iterator<Item = &'a String>) -> Option<String> {
    let flags = <Settings as clap::Args>::augment_args(clap::Command::new(""));
    let is_flag = |name: &str| flags.get_arguments().any(|f| f.get_long() == Some(name));
    names.find(|name| is_flag(name)).cloned()
}

fn has_extension(path: &Path, wanted: &str) -> bool {
    path.extension()
        .is_some_and(|own| own.eq_ignore_ascii_case(wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broken_toml_is_never_taken_for_properties() {
        for (name, text, expected) in [
            ("server.properties", "num.partitions=3", true),
            ("SERVER.PROPERTIES", "plugin.setting=a b", true),
            ("kafka.conf", "listeners=PLAINTEXT://:9092", true),
            ("millrace.toml", "num.partitions = 3", false),
            ("millrace.conf", "data_dir = \"/srv\"", false),
            ("millrace.conf", "[set]\nnum.partitions = 3 3", false),
            ("mixed.properties", "tls-client-ca=ca.pem\nnode.id=1", false),
        ] {
            let found = is_properties(Path::new(name), text.as_bytes());
            assert_eq!(found, expected, "{name}: {text}");
        }
    }

    #[test]
    fn flag_in_a_properties_file_is_named() {
        let mixed = "num.partitions=1\nwrite-through=false";
        for (name, text, expected) in [
            ("server.properties", mixed, Some("write-through")),
            ("millrace.toml", mixed, None),
            ("server.properties", "num.partitions=1", None),
            ("toml.properties", "shards = x\n[set]", None),
        ] {
            let found = flag_among_properties(Path::new(name), text.as_bytes());
            assert_eq!(found.as_deref(), expected, "{name}: {text}");
        }
    }
}
