//! Resolves `${provider:[path:]key}` placeholders, as Kafka's `config.providers` do for environment variables, properties
//! files and directories.
//!
//! Errors name the placeholder and never its value.

use millrace_plumbing::input;
use millrace_plumbing::{properties, text};
use regex::Regex;
use std::collections::BTreeMap;
use std::path::Path;

type Settings = BTreeMap<String, String>;

const PROVIDERS: &str = "config.providers";

/// A file of secrets is far smaller. The limit is for files that never end.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Replaces the placeholders of the providers that `config.providers` lists. A placeholder that cannot be resolved stays as
/// it is; returns one sentence for each of those.
pub fn resolve(settings: &mut Settings) -> Vec<String> {
    let Some(names) = settings.get(PROVIDERS).cloned() else {
        return Vec::new();
    };
    let names: Vec<&str> = names.split(',').map(str::trim).collect();
    let original = settings.clone();
    let mut unresolved = Vec::new();
    for (setting, value) in settings.iter_mut() {
        let mut resolved = String::new();
        let mut rest = value.as_str();
        while let Some((before, placeholder, after)) = next_placeholder(rest) {
            let reference = placeholder.split_once(':');
            let reference = reference.filter(|(provider, _)| names.contains(provider));
            resolved.push_str(before);
            match reference.map(|(provider, key)| look_up(&original, provider, key)) {
                Some(Ok(found)) => resolved.push_str(&found),
                Some(Err(why)) => {
                    unresolved.push(format!(
                        "{setting}: cannot resolve ${{{placeholder}}}: {why}"
                    ));
                    resolved.extend(["${", placeholder, "}"]);
                }
                None => resolved.extend(["${", placeholder, "}"]),
            }
            rest = after;
        }
        resolved.push_str(rest);
        *value = resolved;
    }
    unresolved
}

fn next_placeholder(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once("${")?;
    let (placeholder, after) = rest.split_once('}')?;
    Some((before, placeholder, after))
}

fn look_up(settings: &Settings, provider: &str, reference: &str) -> Result<String, String> {
    let option = |name: &str| {
        let value = settings.get(&format!("{PROVIDERS}.{provider}.{name}"));
        value.map(|value| value.trim())
    };
    let class = option("class").ok_or(format!("{PROVIDERS}.{provider}.class is not set"))?;
    let (path, key) = reference.split_once(':').unwrap_or(("", reference));
    let allowed_paths = option("param.allowed.paths");
    // Strimzi ships the same providers in a package of its own.
    match class.rsplit('.').next() {
        Some("EnvVarConfigProvider") => variable(key, option("param.allowlist.pattern")),
        Some("FileConfigProvider") => {
            let properties = properties::parse(&read(Path::new(path), allowed_paths)?);
            let mut properties = properties.map_err(|why| format!("{path}: {why}"))?;
            properties.remove(key).ok_or(format!("{path} has no {key}"))
        }
        Some("DirectoryConfigProvider") => {
            let file = Path::new(path).join(key);
            text::decode(&read(&file, allowed_paths)?)
                .map_err(|why| format!("{}: {why}", file.display()))
        }
        _ => Err(format!(
            "{class} is not supported; use EnvVarConfigProvider, FileConfigProvider or DirectoryConfigProvider"
        )),
    }
}

fn variable(name: &str, allowlist: Option<&str>) -> Result<String, String> {
    if let Some(pattern) = allowlist {
        let pattern = Regex::new(&format!("^(?:{pattern})$"));
        let pattern = pattern.map_err(|_| "allowlist.pattern is not a regular expression")?;
        if !pattern.is_match(name) {
            return Err(format!("{name} does not match allowlist.pattern"));
        }
    }
    let value = std::env::var_os(name).ok_or("the environment variable is not set")?;
    let value = value.into_string();
    value.map_err(|_| "the environment variable is not UTF-8".to_string())
}

fn read(path: &Path, allowed_paths: Option<&str>) -> Result<Vec<u8>, String> {
    let failed = |error: std::io::Error| format!("cannot read {}: {error}", path.display());
    if let Some(allowed) = allowed_paths.filter(|allowed| !allowed.is_empty()) {
        let real = path.canonicalize().map_err(failed)?;
        let contains = |root: &str| {
            let root = Path::new(root.trim()).canonicalize();
            root.is_ok_and(|root| real.starts_with(root))
        };
        if !allowed.split(',').any(contains) {
            return Err(format!("{} is outside allowed.paths", path.display()));
        }
    }
    let bytes = input::read_file(path, FILE_BYTES_MAX).map_err(failed)?;
    bytes.ok_or_else(|| format!("{} is larger than 1 MiB", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DECLARED: &str = "config.providers=env, file,dir,vault\n\
        config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n\
        config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
        config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
        config.providers.vault.class=com.example.Vault\n";

    /// The value of `a`, and what could not be resolved.
    fn resolved(more: &str) -> (String, Vec<String>) {
        let mut settings = properties::parse(format!("{DECLARED}{more}").as_bytes()).unwrap();
        let unresolved = resolve(&mut settings);
        (settings["a"].clone(), unresolved)
    }

    #[test]
    fn placeholders_resolve_from_variables_files_and_directories() {
        let dir = std::env::temp_dir().join(format!("millrace-providers-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join("secrets"), "one = 1\r\n").unwrap();
        std::fs::write(dir.join("two"), "${env:PATH}").unwrap();
        let at = dir.display();
        let value = format!("a=<${{file:{at}/secrets:one}} ${{dir:{at}:two}} ${{other:x}} $1 ${{>");
        let found = resolved(&value);
        let confined = resolved(&format!(
            "config.providers.dir.param.allowed.paths={at}/secrets\na=${{dir:{at}:two}}"
        ));
        std::fs::remove_dir_all(&dir).unwrap();
        let expected = "<1 ${env:PATH} ${other:x} $1 ${>".to_string();
        assert_eq!(found, (expected, Vec::new()));
        assert!(confined.1[0].contains("allowed.paths"), "{confined:?}");
        assert_eq!(resolved("a=${env:PATH}").0, std::env::var("PATH").unwrap());
    }

    #[test]
    fn unresolved_placeholders_stay_and_are_reported() {
        for (more, placeholder, why) in [
            ("", "${env:MILLRACE_NO_SUCH_VARIABLE}", "is not set"),
            ("", "${file:/no/such/file:key}", "cannot read /no/such/file"),
            (
                "",
                "${vault:secret:key}",
                "com.example.Vault is not supported",
            ),
            (
                "config.providers.env.param.allowlist.pattern=PAT\n",
                "${env:PATH}",
                "does not match",
            ),
        ] {
            let (value, unresolved) = resolved(&format!("{more}a={placeholder}"));
            assert_eq!((value.as_str(), unresolved.len()), (placeholder, 1));
            assert!(unresolved[0].contains(why), "{unresolved:?}");
        }
    }
}
