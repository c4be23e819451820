//! Maps SCRAM hash functions to Kafka's mechanism codes and back.

use millrace_types::credentials::ScramHash;

pub(super) fn mechanism(hash: ScramHash) -> i8 {
    match hash {
        ScramHash::Sha256 => 1,
        ScramHash::Sha512 => 2,
    }
}

pub(crate) fn hash(mechanism_code: i8) -> Option<ScramHash> {
    let mut all = ScramHash::ALL.into_iter();
    all.find(|hash| mechanism(*hash) == mechanism_code)
}
