//! The broker's side of GSSAPI. It needs a keytab, and no connection to the KDC.

use super::gssapi::{Context, Credential, Gssapi, Usage};
use super::initiator::{ClientIdentity, Initiator};
use super::{KerberosError, NO_SECURITY_LAYER, ShortNameRules, keytab_name};
use std::fmt;
use std::path::Path;
use std::time::Duration;

pub struct Acceptor {
    gssapi: Gssapi,
    /// With its realm.
    principal: String,
    keytab: String,
    replay_cache: String,
    rules: ShortNameRules,
    default_realm: String,
}

/// A client whose ticket was accepted, but who has yet to confirm the security layer.
pub struct ServerExchange {
    context: Context,
    user: String,
    ticket_lifetime: Duration,
    has_offered_layer: bool,
}

pub enum ServerStep {
    Challenge(ServerExchange, Vec<u8>),
    /// The user's short name, and how long the ticket stays valid, which is never zero.
    Authenticated(String, Duration),
}

fn realm_of(principal: &str) -> &str {
    principal.rsplit_once('@').map_or("", |(_, realm)| realm)
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Acceptor").field(&self.principal).finish()
    }
}

impl Acceptor {
    /// # Errors
    /// The library is missing, or the keytab has no key for the principal.
    pub fn new(
        principal: &str,
        keytab: &str,
        replay_cache: &Path,
        rules: ShortNameRules,
    ) -> Result<Acceptor, KerberosError> {
        let gssapi = Gssapi::load()?;
        let canonical = |name: &str| gssapi.principal(name)?.canonical();
        let principal = canonical(principal).map_err(|error| {
            error.during(format_args!("cannot resolve the principal {principal}"))
        })?;
        // A broker works without a krb5.conf, which is what defines a default realm.
        let in_default_realm = canonical("user").unwrap_or_else(|_| principal.clone());
        let acceptor = Acceptor {
            gssapi,
            default_realm: realm_of(&in_default_realm).to_owned(),
            principal,
            keytab: keytab.to_owned(),
            replay_cache: format!("file2:{}", replay_cache.display()),
            rules,
        };
        acceptor.credential(&acceptor.replay_cache)?;
        Ok(acceptor)
    }

    pub fn principal(&self) -> &str {
        &self.principal
    }

    /// Acquired for each client, so that a new key needs no restart. The name keeps out the other services of the keytab.
    fn credential(&self, replay_cache: &str) -> Result<Credential, KerberosError> {
        let (name, keytab) = (
            self.gssapi.principal(&self.principal)?,
            keytab_name(&self.keytab)?,
        );
        let store = [("keytab", keytab.as_str()), ("rcache", replay_cache)];
        let credential = self.gssapi.credential(Some(&name), Usage::Accept, &store);
        credential
            .map_err(|error| error.during(format_args!("cannot use the keytab {}", self.keytab)))
    }

    /// Verifies a client's first token. Reads the keytab and writes the replay cache.
    ///
    /// # Errors
    /// The ticket is invalid, or no rule maps its principal.
    pub fn accept(&self, token: &[u8]) -> Result<ServerStep, KerberosError> {
        let mut context = self.gssapi.context();
        let (client, reply, time_left) =
            context.accept(&self.credential(&self.replay_cache)?, token)?;
        let user = self.rules.apply(&client.canonical()?, &self.default_realm);
        let exchange = ServerExchange {
            context,
            user: user.map_err(|why| {
                KerberosError::new(why, "Add a rule to sasl.kerberos.principal.to.local.rules.")
            })?,
            // The library rounds down to seconds, and a session lifetime of zero would mean no limit.
            ticket_lifetime: time_left.max(Duration::from_secs(1)),
            has_offered_layer: false,
        };
        // librdkafka asks for mutual authentication, and Java does not.
        if reply.is_empty() {
            exchange.step(&[])
        } else {
            Ok(ServerStep::Challenge(exchange, reply))
        }
    }

    /// Gets a ticket for this service from the KDC, and verifies it as that of a client.
    ///
    /// # Errors
    /// The KDC is unreachable, has another key, or has another time.
    pub fn verify_with_kdc(&self) -> Result<(), KerberosError> {
        let identity = ClientIdentity::Keytab {
            path: self.keytab.clone(),
            principal: self.principal.clone(),
        };
        let target = self.gssapi.principal(&self.principal)?;
        let (_, token) = Initiator::new(identity, String::new())?.begin_with(target)?;
        // The check may run as another user than the broker, and must create no file.
        let accepted = self
            .gssapi
            .context()
            .accept(&self.credential("none:")?, &token);
        accepted
            .map(drop)
            .map_err(|error| error.during("a new ticket from the KDC is rejected"))
    }
}

impl ServerExchange {
    /// Takes microseconds, and does no I/O.
    ///
    /// # Errors
    /// The token is invalid, or asks for a security layer.
    pub fn step(mut self, token: &[u8]) -> Result<ServerStep, KerberosError> {
        if !self.has_offered_layer {
            self.has_offered_layer = true;
            let offer = self.context.wrap(&NO_SECURITY_LAYER)?;
            return Ok(ServerStep::Challenge(self, offer));
        }
        // An authorization ID follows. Kafka ignores it, and kafka-python sends the name of the service.
        match self.context.unwrap(token)?[..] {
            [layers, _, _, _, ..] if layers & NO_SECURITY_LAYER[0] != 0 => {
                Ok(ServerStep::Authenticated(self.user, self.ticket_lifetime))
            }
            _ => Err(KerberosError::new(
                "the client asks for a SASL security layer",
                "Use SASL_SSL for encryption.",
            )),
        }
    }
}
