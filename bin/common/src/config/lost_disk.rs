//! Limits `--replace-lost-disk` to one startup. Left in a unit, the flag would discard the records of a disk that is mounted late.
//!
//! A startup with the flag leaves a file, which earlier releases ignore. The flag has no effect while that file exists.

use super::Config;
use crate::failure::Failure;
use millrace_rt as rt;

pub const FILE: &str = "replace-lost-disk.used";

/// Turns the flag off if the previous startup had it too.
pub(super) fn resolve(config: &mut Config) {
    let path = config.data_dir.join(FILE);
    if config.replace_lost_disk && path.exists() {
        config.replace_lost_disk = false;
        config.is_replace_lost_disk_repeated = true;
        config.warnings.push(format!(
            "--replace-lost-disk is ignored, because the previous startup had it too. Remove the flag; to use it again, delete {}",
            path.display()
        ));
    }
}

/// Makes the flag usable again if this startup lacks it. Call it before the node starts, which a lost disk may prevent.
pub fn reset(config: &Config) -> Result<(), Failure> {
    let path = config.data_dir.join(FILE);
    if config.is_replace_lost_disk_repeated || !path.exists() {
        return Ok(());
    }
    std::fs::remove_file(&path)
        .map_err(|error| Failure::new(format!("cannot delete {}: {error}", path.display())))
}

/// Records that the flag was used. Call it once the node has started, so that a failed startup can be repeated.
pub fn store(config: &Config) -> Result<(), Failure> {
    if !config.replace_lost_disk {
        return Ok(());
    }
    let path = config.data_dir.join(FILE);
    let failed = |why: String| {
        Failure::new(format!(
            "cannot write {}: {why}. Remove --replace-lost-disk before the next startup",
            path.display()
        ))
    };
    let text =
        "The last startup had --replace-lost-disk. The flag is ignored while this file exists.\n";
    let written = rt::run_one(rt::fs::write_atomic(&path, text.as_bytes()));
    let written = written.map_err(|error| failed(error.to_string()))?;
    written.map_err(|error| failed(error.to_string()))
}
