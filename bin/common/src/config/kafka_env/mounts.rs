//! Finds the files and volumes that a container has at the paths of Kafka's images.

use super::read_bounded;
use crate::config::data_dirs::{DEFAULT_DIR, may_exist};
use crate::failure::Failure;
use millrace_meta::Overrides;
use millrace_plumbing::properties;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const APACHE_DIRS: [&str; 2] = ["/mnt/shared/config", "/opt/kafka/config"];
/// Older releases of the image call the directory `conf`.
const BITNAMI_DIRS: [&str; 4] = [
    "/bitnami/kafka/config",
    "/opt/bitnami/kafka/config",
    "/bitnami/kafka/conf",
    "/opt/bitnami/kafka/conf",
];
const INIT_SCRIPTS_DIR: &str = "/docker-entrypoint-initdb.d";

/// The mount points of data volumes, each with the log directory in it.
const VOLUMES: [(&str, &str); 8] = [
    ("/var/lib/kafka/data", "/var/lib/kafka/data"),
    ("/var/lib/kafka", "/var/lib/kafka/data"),
    ("/bitnami/kafka/data", "/bitnami/kafka/data"),
    ("/bitnami/kafka", "/bitnami/kafka/data"),
    ("/bitnami", "/bitnami/kafka/data"),
    ("/kafka", "/kafka/kafka-logs"),
    ("/tmp/kraft-combined-logs", "/tmp/kraft-combined-logs"),
    ("/tmp/kafka-logs", "/tmp/kafka-logs"),
];

const ENTRIES_MAX: usize = 1_000;

pub(in crate::config) struct Mounts {
    /// `None` without `--kafka-mounts`.
    pub(super) root: Option<PathBuf>,
    pub(super) mount_points: Vec<String>,
    /// The data directory of a node that configures none.
    pub(super) default_dir: PathBuf,
    /// The value of `KAFKA_MOUNTED_CONF_DIR`.
    pub(super) bitnami_dir: Option<String>,
}

pub(super) struct Volume {
    pub mount_point: PathBuf,
    pub log_dir: PathBuf,
}

impl Mounts {
    /// The mounts of this process, or none unless `is_enabled`.
    pub fn probe(is_enabled: bool) -> Result<Mounts, Failure> {
        const TABLE: &str = "/proc/self/mountinfo";
        let table = is_enabled.then(|| std::fs::read(TABLE)).transpose();
        let table = table.map_err(|error| {
            Failure::new(format!("cannot read {TABLE} to find the volumes: {error}"))
                .with_advice("Mount /proc, or set MILLRACE_KAFKA_MOUNTS=false.")
        })?;
        let table = String::from_utf8_lossy(table.as_deref().unwrap_or_default());
        let points = table.lines().filter_map(|line| line.split(' ').nth(4));
        Ok(Mounts {
            root: is_enabled.then(|| PathBuf::from("/")),
            mount_points: points.map(str::to_owned).collect(),
            default_dir: PathBuf::from(DEFAULT_DIR),
            bitnami_dir: None,
        })
    }

    fn path(&self, absolute: &str) -> Option<PathBuf> {
        Some(self.root.as_ref()?.join(absolute.trim_start_matches('/')))
    }

    fn bitnami_dirs(&self) -> impl Iterator<Item = PathBuf> {
        let dirs = self.bitnami_dir.as_deref().into_iter().chain(BITNAMI_DIRS);
        dirs.filter_map(|dir| self.path(dir))
    }

    /// Finds a file in Bitnami's configuration directories.
    pub(super) fn bitnami_file(&self, name: &str) -> Option<PathBuf> {
        let mut paths = self.bitnami_dirs().map(|dir| dir.join(name));
        paths.find(|path| may_exist(path))
    }

    pub(super) fn is_bitnamis(&self, path: &Path) -> bool {
        self.bitnami_dirs().any(|dir| path.starts_with(dir))
    }

    pub(super) fn server_properties(&self) -> Option<PathBuf> {
        let of_apache = APACHE_DIRS.iter().filter_map(|dir| self.path(dir));
        let dirs = of_apache.chain(self.bitnami_dirs());
        let mut paths = dirs.map(|dir| dir.join("server.properties"));
        paths.find(|path| may_exist(path))
    }

    /// A script that Bitnami's image would run before the first startup.
    pub(super) fn init_script(&self) -> Result<Option<PathBuf>, Failure> {
        let Some(dir) = self.path(INIT_SCRIPTS_DIR) else {
            return Ok(None);
        };
        let is_script = |path: &PathBuf| path.extension().is_some_and(|end| end == "sh");
        Ok(entries(&dir)?.into_iter().find(is_script))
    }

    /// `/tmp` is usually a tmpfs.
    pub(super) fn is_on_a_volume(&self, dir: &Path) -> bool {
        let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
        let points = self
            .mount_points
            .iter()
            .filter(|point| !["/", "/tmp"].contains(&point.as_str()));
        points
            .filter_map(|point| self.path(point))
            .any(|point| dir.starts_with(point))
    }

    pub(super) fn volumes(&self) -> Vec<Volume> {
        let mounted = VOLUMES
            .iter()
            .filter(|(point, _)| self.mount_points.iter().any(|own| own == point));
        let volumes = mounted.filter_map(|(point, dir)| {
            Some(Volume {
                mount_point: self.path(point)?,
                log_dir: self.path(dir)?,
            })
        });
        volumes.collect()
    }
}

/// The first entries of a directory; none if it does not exist.
pub(super) fn entries(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let listed = std::fs::read_dir(dir).and_then(|entries| {
        let paths = entries.map(|entry| entry.map(|entry| entry.path()));
        paths.take(ENTRIES_MAX).collect()
    });
    match listed {
        Ok(paths) => Ok(paths),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(
            Failure::new(format!("cannot list {}: {error}", dir.display())).with_advice(
                "Make it a directory that the broker's user can read, or remove the mount.",
            ),
        ),
    }
}

pub(super) fn read_properties(path: &Path) -> Result<Overrides, Failure> {
    let parsed = read_bounded(path).and_then(|bytes| properties::parse(&bytes));
    parsed.map_err(|why| {
        Failure::new(format!("cannot use the mounted {}: {why}", path.display()))
            .with_advice("Mount a properties file that the broker's user can read.")
    })
}
