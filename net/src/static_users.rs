//! The users that a listener's `sasl.jaas.config` admits: `user_NAME="PASSWORD"` for PLAIN.
//!
//! They exist on this listener only, and are not stored in the metadata.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Digest, SHA256, digest};
use millrace_security::jaas;
use std::collections::BTreeMap;
use std::fmt;

/// Names and passwords. `Debug` shows the names only.
#[derive(Clone, Default)]
pub struct StaticUsers {
    passwords: BTreeMap<String, Digest>,
}

impl StaticUsers {
    /// # Errors
    /// The syntax error in `jaas_config`.
    pub fn parse(jaas_config: &str) -> Result<StaticUsers, &'static str> {
        let options = jaas::options(jaas_config)?;
        let users = options.iter().filter_map(|(option, password)| {
            let name = option.strip_prefix("user_")?;
            Some((name.to_string(), digest(&SHA256, password.as_bytes())))
        });
        Ok(StaticUsers {
            passwords: users.collect(),
        })
    }

    pub fn is_empty(&self) -> bool {
        self.passwords.is_empty()
    }

    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.passwords.keys()
    }

    pub(crate) fn contains(&self, user: &str) -> bool {
        self.passwords.contains_key(user)
    }

    /// Compares digests, so that the time taken reveals neither a password nor its length.
    pub fn authenticates(&self, user: &str, password: &str) -> bool {
        let given = digest(&SHA256, password.as_bytes());
        let known = self.passwords.get(user);
        known.is_some_and(|known| verify_slices_are_equal(known.as_ref(), given.as_ref()).is_ok())
    }
}

impl fmt::Debug for StaticUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.passwords.keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_user_options_define_users() {
        let line = r#"PlainLoginModule required username="broker" password="b" user_ann="a;1" user_bob="b";"#;
        let users = StaticUsers::parse(line).unwrap();
        assert!(users.authenticates("ann", "a;1"));
        assert!(!users.authenticates("ann", "b"));
        assert!(!users.authenticates("broker", "b"));
        assert_eq!(format!("{users:?}"), r#"{"ann", "bob"}"#);
    }
}
