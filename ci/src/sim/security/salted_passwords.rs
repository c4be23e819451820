//! A run's cache of SCRAM's salted passwords. Deriving one for every login would take a large share of the run's CPU time.

use millrace_security::scram::salt_password;
use millrace_types::credentials::ScramHash;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The mechanism, the password, the salt and the iteration count.
type Inputs = (&'static str, String, Vec<u8>, u32);

#[derive(Default)]
pub(super) struct SaltedPasswords(RefCell<BTreeMap<Inputs, Vec<u8>>>);

impl SaltedPasswords {
    pub fn get(&self, hash: ScramHash, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
        let inputs = (hash.mechanism(), password.into(), salt.into(), iterations);
        let mut cache = self.0.borrow_mut();
        let derive = || salt_password(hash, password, salt, iterations);
        cache.entry(inputs).or_insert_with(derive).clone()
    }
}
