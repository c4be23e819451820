//! The supported SASL mechanisms.

use millrace_types::credentials::ScramHash;

/// A SASL mechanism.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mechanism {
    Scram(ScramHash),
    /// A cleartext password, verified against the listener's static users or the user's SCRAM credentials.
    Plain,
    /// A token from an identity provider.
    OAuthBearer,
    /// A Kerberos ticket.
    Gssapi,
}

impl Mechanism {
    /// The mechanisms that authenticate the cluster's users by password.
    pub const BY_PASSWORD: [Mechanism; 3] = [
        Mechanism::Scram(ScramHash::Sha256),
        Mechanism::Scram(ScramHash::Sha512),
        Mechanism::Plain,
    ];
    pub const ALL: [Mechanism; 5] = [
        Mechanism::Scram(ScramHash::Sha256),
        Mechanism::Scram(ScramHash::Sha512),
        Mechanism::Plain,
        Mechanism::OAuthBearer,
        Mechanism::Gssapi,
    ];

    /// The SASL name of the mechanism.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Scram(hash) => hash.mechanism(),
            Mechanism::Plain => "PLAIN",
            Mechanism::OAuthBearer => "OAUTHBEARER",
            Mechanism::Gssapi => crate::kerberos::MECHANISM,
        }
    }

    pub fn from_name(name: &str) -> Option<Mechanism> {
        Mechanism::ALL
            .into_iter()
            .find(|mechanism| mechanism.name() == name)
    }

    /// For messages.
    pub fn names() -> String {
        Mechanism::ALL.map(Mechanism::name).join(", ")
    }
}
