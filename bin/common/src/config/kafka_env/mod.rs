//! Configures the broker from the variables and mounts of Kafka's container images: Apache's, Confluent's and Bitnami's.
//!
//! Whatever concerns security, membership or the place of the data is honoured, or stops the startup. `table` lists the variables.
//! In rising precedence, settings come from a mounted `server.properties`, `--config`, aliases, variables named after a setting, and `--set`.

mod jaas_file;
mod listeners;
mod mounts;
mod storage;
mod table;
mod tls;
mod users;
mod variables;

#[cfg(test)]
mod tests;

pub(super) use listeners::default_listeners;
pub(super) use mounts::Mounts;
pub(super) use variables::Variables;

use super::data_dirs::holds_data;
use super::report::Report;
use super::{Config, Settings};
use crate::failure::Failure;
use crate::units::NameValues;
use millrace_meta::Overrides;
use millrace_plumbing::input;
use std::path::{Path, PathBuf};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// What a container offers a Kafka broker.
pub(super) struct KafkaEnv {
    variables: Variables,
    mounts: Mounts,
    /// The mounted `server.properties`.
    properties: Option<PathBuf>,
}

impl KafkaEnv {
    pub(super) fn new(variables: Variables, mut mounts: Mounts) -> Result<KafkaEnv, Failure> {
        mounts.bitnami_dir = variables.get("KAFKA_MOUNTED_CONF_DIR")?;
        Ok(KafkaEnv {
            properties: mounts.server_properties(),
            variables,
            mounts,
        })
    }

    /// Merges the flags and the configuration file with the container's settings.
    pub(super) fn merge(
        &self,
        flags: Settings,
        mut file: Settings,
        report: &mut Report,
    ) -> Result<Settings, Failure> {
        let layers = self.variables.layers(report)?;
        let (mut aliases, mut mounted) = (layers.aliases, Overrides::new());
        if let Some(path) = &self.properties {
            mounted = mounts::read_properties(path)?;
            report.info(format!("reading settings from {}", path.display()));
            if self.mounts.is_bitnamis(path) {
                check_not_overridden(path, &mounted, aliases.iter().chain(&layers.named), report);
            }
        }
        if let Some(script) = self.mounts.init_script()? {
            report.unmet_setup(
                format!("the startup script {} is not run", script.display()),
                "Remove the mount. The image has no Kafka tools: run `millrace` commands from another container.",
            );
        }
        let requested_dirs = storage::take_log_dirs(&mut mounted)
            .and_then(|dirs| storage::if_kept(dirs, &self.mounts, report));
        let requested_dirs = storage::take_log_dirs(&mut aliases).or(requested_dirs);
        file.set.extend([pairs(aliases), pairs(layers.named)]);
        let mut settings = flags.over(file);
        let first_dir = storage::place(&mut settings, requested_dirs, &self.mounts, report)?;
        storage::keep_node_id(&mut mounted, &settings, &first_dir, report);
        for (name, flag) in [
            ("listeners", &settings.listen),
            ("advertised.listeners", &settings.advertise),
        ] {
            if !flag.is_empty() && mounted.remove(name).is_some() {
                report.unmet(
                    format!(
                        "--listen or --advertise replaces {name} of the mounted server.properties"
                    ),
                    "Remove either that line, or the flag or its MILLRACE_ variable.",
                );
            }
        }
        settings.set.insert(0, pairs(mounted));
        listeners::default_controller_name(&mut settings);
        Ok(settings)
    }

    /// Adds the certificates and users, which depend on the listeners.
    pub(super) fn secure(&self, config: &mut Config, report: &mut Report) -> Result<(), Failure> {
        tls::apply(self, config, report)?;
        users::apply(self, config, report)
    }

    /// The cluster ID that the variables name.
    pub(super) fn cluster_id(&self) -> Result<Option<String>, Failure> {
        let mut found = None;
        for variable in ["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"] {
            found = found.or(self.variables.get(variable)?);
        }
        Ok(found)
    }

    /// A sentence for errors, whose cause may be in a file that the user did not name.
    pub(super) fn origin_hint(&self) -> Option<String> {
        let path = self.properties.as_ref()?.display();
        // Data in any other directory is found only through the mounts.
        let escape = if holds_data(&self.mounts.default_dir) {
            " MILLRACE_KAFKA_MOUNTS=false ignores that file, as earlier releases did."
        } else {
            ""
        };
        Some(format!("The settings include those of {path}.{escape}"))
    }
}

/// Bitnami's image ignores variables if its file is mounted, so a stale variable must not replace a secured listener unnoticed.
fn check_not_overridden<'a>(
    path: &Path,
    mounted: &Overrides,
    variables: impl Iterator<Item = (&'a String, &'a String)>,
    report: &mut Report,
) {
    for (name, value) in variables {
        if mounted.get(name).is_some_and(|own| own.trim() != value) {
            let path = path.display();
            report.unmet(
                format!("a variable overrides {name} of {path}, unlike in Bitnami's image"),
                "Remove either the variable or that line.",
            );
        }
    }
}

/// The broker settings so far. The last value of a name counts.
fn merged(settings: &Settings) -> Overrides {
    let lists = settings.set.iter();
    lists.flat_map(|pairs| pairs.0.clone()).collect()
}

fn pairs(settings: Overrides) -> NameValues {
    NameValues(settings.into_iter().collect())
}

fn read_bounded(path: &Path) -> Result<Vec<u8>, String> {
    let bytes = input::read_file(path, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    bytes.ok_or_else(|| format!("it exceeds {FILE_BYTES_MAX} bytes"))
}
