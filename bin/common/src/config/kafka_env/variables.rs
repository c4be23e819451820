//! Turns environment variables into broker settings.

use super::table::{Rule, rule_of};
use super::{Report, read_bounded};
use crate::failure::Failure;
use millrace_meta::Overrides;
use millrace_meta::config::{Note, check_fixed, notes};
use millrace_plumbing::properties;
use millrace_plumbing::text::{bare, decode, visible};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

const SECRETS_DIR: &str = "/etc/kafka/secrets";
const FILE_SUFFIX: &str = "_FILE";

pub(in crate::config) struct Variables(BTreeMap<String, OsString>);

/// The settings that the variables stand for.
#[derive(Debug, Default)]
pub(super) struct Layers {
    /// From the images' own names for settings.
    pub aliases: Overrides,
    /// From variables that are named after their setting.
    pub named: Overrides,
}

impl Variables {
    pub fn new(variables: impl Iterator<Item = (OsString, OsString)>) -> Variables {
        let named = variables.map(|(name, value)| (name.to_string_lossy().into_owned(), value));
        let of_images = named.filter(|(name, value)| {
            let is_known = name.starts_with("KAFKA_") || rule_of(subject(name)).is_some();
            is_known && !is_service_link(name, &value.to_string_lossy())
        });
        Variables(of_images.collect())
    }

    /// The warning without `--kafka-env`. Omits the variables of clients, such as `KAFKA_BOOTSTRAP_SERVERS`.
    pub fn unused_warning(&self) -> Option<String> {
        let names = self.0.keys().filter(|name| setting_name(name).is_some());
        let names = visible(&names.cloned().collect::<Vec<_>>().join(", "));
        (!names.is_empty()).then(|| {
            format!("Kafka's environment variables are ignored without --kafka-env: {names}")
        })
    }

    /// A variable that asks a broker for authorization or client certificates. Kafka's clients have no such settings.
    pub fn request_for_protection(&self) -> Option<&str> {
        let is_request = |(variable, value): &(&String, &OsString)| {
            let value = value.to_string_lossy();
            match setting_name(variable).as_deref() {
                Some("authorizer.class.name") => !bare(&value).is_empty(),
                Some("ssl.client.auth") => bare(&value) == "required",
                _ => false,
            }
        };
        self.0
            .iter()
            .find(is_request)
            .map(|(variable, _)| variable.as_str())
    }

    /// The names of the variables, without a `_FILE` that points to the value.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(|name| subject(name))
    }

    /// The value of a variable in the table; `None` if it is unset or empty.
    pub(super) fn get(&self, variable: &str) -> Result<Option<String>, Failure> {
        let with_cfg = variable.replacen("KAFKA_", "KAFKA_CFG_", 1);
        for variable in [&with_cfg, variable] {
            let value = self.value(variable, |text| bare(text).to_owned())?;
            if !value.is_empty() {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// The content of the file that `NAME_FILE` names, else the cleaned text of the variable.
    fn value(&self, variable: &str, clean: fn(&str) -> String) -> Result<String, Failure> {
        let pointer = format!("{variable}{FILE_SUFFIX}");
        let path = bare(self.text(&pointer)?);
        if path.is_empty() || subject(&pointer) != variable {
            return Ok(clean(self.text(variable)?));
        }
        let advice = "Mount the file at that path, readable for the broker's user.";
        let text = read_secret(&pointer, Path::new(path)).map_err(|e| e.with_advice(advice))?;
        Ok(text.trim_end_matches(['\r', '\n']).to_owned())
    }

    fn text(&self, variable: &str) -> Result<&str, Failure> {
        let value = self
            .0
            .get(variable)
            .map_or(Some(""), |value| value.to_str());
        value.ok_or_else(|| {
            Failure::new(format!("{} is not valid UTF-8", visible(variable)))
                .with_advice("Save the environment file as UTF-8.")
        })
    }

    pub(super) fn layers(&self, report: &mut Report) -> Result<Layers, Failure> {
        let mut layers = Layers::default();
        let (mut origins, mut secrets, mut unknown) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (given, raw) in &self.0 {
            let variable = subject(given);
            let is_blank = bare(&raw.to_string_lossy()).is_empty();
            if is_blank && variable != given {
                continue;
            }
            if let Some(name) = setting_name(variable) {
                let value = self.setting(variable, &name)?;
                let first = *origins.entry(name.clone()).or_insert(variable);
                if *layers.named.entry(name).or_insert(value.clone()) != value {
                    let what = format!("{first} and {variable} give one setting different values");
                    return Err(Failure::new(what).with_advice("Remove one of them."));
                }
                continue;
            }
            let Some((rule, matched)) = rule_of(variable) else {
                unknown.push(visible(given));
                continue;
            };
            if is_blank {
                continue;
            }
            let value = || self.value(variable, |text| bare(text).to_owned());
            let secret_path = || Ok::<_, Failure>(Path::new(SECRETS_DIR).join(value()?));
            match rule {
                Rule::Alias(name) => layers.alias(variable, name, value()?, report),
                Rule::ClientAuth => {
                    let name = match matched.to_ascii_lowercase().as_str() {
                        "" => "ssl.client.auth".to_owned(),
                        listener => format!("listener.name.{listener}.ssl.client.auth"),
                    };
                    layers.alias(variable, &name, value()?.to_ascii_lowercase(), report);
                }
                Rule::InitialControllers => {
                    let name = "controller.quorum.bootstrap.servers";
                    layers.alias(variable, name, without_directories(&value()?), report);
                }
                Rule::SecretPath(name) => {
                    secrets.push((name.to_owned(), secret_path()?.display().to_string()));
                }
                Rule::SecretContent(name) => {
                    let advice =
                        format!("Mount the file in {SECRETS_DIR}, readable for the broker's user.");
                    let text = read_secret(variable, &secret_path()?);
                    let text = text.map_err(|failure| failure.with_advice(advice))?;
                    secrets.push((name.to_owned(), text.trim().to_owned()));
                }
                Rule::Unsupported(remedy) => {
                    report.unmet_setup(format!("{} is not supported", visible(given)), remedy);
                }
                Rule::UnsupportedProtection(remedy) => {
                    report.unmet(format!("{} is not supported", visible(given)), remedy);
                }
                Rule::Ignored(why) => report.warn(format!("{given} is ignored: {why}")),
                Rule::Read | Rule::Irrelevant => {}
            }
        }
        layers.named.extend(secrets);
        if !unknown.is_empty() {
            let unknown = unknown.join(", ");
            report.warn(format!(
                "these environment variables are not broker settings, and are ignored: {unknown}"
            ));
        }
        Ok(layers)
    }

    fn setting(&self, variable: &str, name: &str) -> Result<String, Failure> {
        let value = self.value(variable, |text| unescape(bare(text)))?;
        // Compose substitutes an empty string for an unset variable.
        if value.is_empty() && check_fixed(&[(name.to_owned(), String::new())].into()).is_err() {
            return Err(Failure::new(format!("{variable} is empty"))
                .with_advice("Give it a value, or remove it."));
        }
        Ok(value)
    }
}

impl Layers {
    /// Checks the value now, while an error can still name the variable.
    fn alias(&mut self, variable: &str, name: &str, value: String, report: &mut Report) {
        let setting = Overrides::from([(name.to_owned(), value)]);
        match check_fixed(&setting) {
            Ok(_) => self.aliases.extend(setting),
            Err(error) => report.unmet(
                format!("{}: {error}", visible(variable)),
                "Correct the variable, or remove it.",
            ),
        }
    }
}

/// The variable whose value is given: `NAME` for a `NAME_FILE` that points to it.
fn subject(variable: &str) -> &str {
    let may_be_in_a_file = |name: &&str| match setting_name(name) {
        Some(setting) => [".password", ".jaas.config", ".mechanisms"]
            .iter()
            .any(|end| setting.ends_with(end)),
        None => rule_of(name).is_some(),
    };
    let name = variable.strip_suffix(FILE_SUFFIX).filter(may_be_in_a_file);
    name.unwrap_or(variable)
}

/// The broker setting that a variable is named after, if there is one.
fn setting_name(variable: &str) -> Option<String> {
    let name = variable.strip_prefix("KAFKA_")?;
    let name = name
        .strip_prefix("CFG_")
        .unwrap_or(name)
        .to_ascii_lowercase()
        .replace("___", "-");
    let words: Vec<String> = name
        .split("__")
        .map(|word| word.replace('_', "."))
        .collect();
    let name = words.join("_");
    // Bitnami's image takes these two listener names with a single underscore.
    let of_bitnami = name
        .replacen("listener.name.sasl.ssl.", "listener.name.sasl_ssl.", 1)
        .replacen(".name.sasl.plaintext.", ".name.sasl_plaintext.", 1);
    [name, of_bitnami].into_iter().find(|name| {
        let notes = notes([name.as_str()]);
        !notes.iter().any(|note| matches!(note, Note::Unknown(_)))
    })
}

/// Kubernetes sets these for every Service whose name starts with `kafka`. Its `KAFKA_PORT` is a URL.
fn is_service_link(variable: &str, value: &str) -> bool {
    variable.ends_with("_SERVICE_HOST")
        || variable.ends_with("_SERVICE_PORT")
        || (variable.ends_with("_PORT") && value.contains("://"))
        || (variable.contains("_PORT_") && !variable.ends_with(FILE_SUFFIX))
}

/// Kafka's images paste values into a properties file, so Compose files have its escapes and line continuations.
fn unescape(value: &str) -> String {
    match properties::parse(format!("name={value}").as_bytes()) {
        Ok(parsed) if parsed.len() == 1 && value.contains('\\') => parsed.into_values().collect(),
        Ok(_) | Err(_) => value.to_owned(),
    }
}

/// Turns a list of `ID@HOST:PORT:DIRECTORY` into one of `ID@HOST:PORT`.
fn without_directories(controllers: &str) -> String {
    let voters = controllers.split(',').map(str::trim).map(|entry| {
        let split = entry.rsplit_once(':');
        let split = split.filter(|(_, last)| last.parse::<u16>().is_err());
        split.map_or(entry, |(voter, _)| voter)
    });
    voters.collect::<Vec<_>>().join(",")
}

/// The error omits the path, because people put the password itself into the variable.
fn read_secret(variable: &str, path: &Path) -> Result<String, Failure> {
    let text = read_bounded(path).and_then(|bytes| decode(&bytes));
    text.map_err(|why| Failure::new(format!("cannot read the file that {variable} names: {why}")))
}
