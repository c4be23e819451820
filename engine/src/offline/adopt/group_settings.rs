//! Adopts the settings of groups, which decide where a share group starts, what it reads and where its rejected records go.

use super::findings::Skipped;
use millrace_meta::{Command, ConfigEdit, MetaError, MetaHandle, Overrides};
use std::collections::BTreeMap;

/// Adds the settings that this broker rejects, or that the data directory has with another value, to `skipped`.
pub async fn propose(
    meta: &MetaHandle,
    groups: &BTreeMap<String, Overrides>,
    skipped: &mut Vec<Skipped>,
) -> Result<(), MetaError> {
    for (group, settings) in groups {
        for (name, value) in settings {
            let image = meta.image();
            let why = match image.group_configs.get(group).and_then(|own| own.get(name)) {
                Some(own) if own == value => continue,
                Some(own) => format!("the data directory has {own}, which is kept"),
                None => {
                    let edit = ConfigEdit::set([(name.clone(), Some(value.clone()))]);
                    let group = group.clone();
                    match meta.propose(Command::SetGroupConfig { group, edit }).await {
                        Ok(_) => continue,
                        Err(MetaError::Refused(why)) => why.to_string(),
                        Err(error) => return Err(error),
                    }
                }
            };
            let what = format!("{name}={value} of group {group}");
            skipped.push(Skipped { what, why });
        }
    }
    Ok(())
}
