//! Applies `--first-user` and the users that a container's variables list, before this node serves any client.

use crate::serve::logins;
use millrace_common::config::Config;
use millrace_common::failure::Failure;
use millrace_common::listener::Listener;
use millrace_engine::api::{Broker, FirstUserTime, IGNORED_ACLS};
use millrace_meta::access::change::{AccessChange, takes_administrator, unlisted};
use millrace_meta::access::{ANONYMOUS, Operation, Requester, Resource};
use millrace_meta::{Command, FeatureLevel, Image};
use millrace_plumbing::host_port::HostPort;
use millrace_plumbing::text::decode;
use millrace_rt as rt;
use millrace_security::scram;
use millrace_types::credentials::{Keys, ScramHash};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const READY_POLL_INTERVAL: Duration = Duration::from_millis(5);
const UPGRADE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The users that this node's configuration asks for.
#[derive(Clone)]
pub struct FirstUser {
    /// The name and keys of `--first-user`.
    user: Option<(String, Keys)>,
    /// The names and passwords of the listed users, beginning with the one that is listed first.
    listed: Vec<(String, String)>,
    /// A listener where users of the cluster log in.
    needed_by: Option<String>,
    has_admin_login: bool,
    /// Whether any listener can authenticate a client.
    authenticates: bool,
    /// The listeners that admit anonymous clients from other machines.
    open: Vec<HostPort>,
    /// Set by shard 0 once clients may be served.
    is_ready: Arc<AtomicBool>,
}

impl FirstUser {
    pub fn of(config: &Config) -> Result<FirstUser, Failure> {
        let mut needed_by: Option<&Listener> = None;
        for listener in &config.listeners {
            if needed_by.is_none() && logins::has_users(listener, config)? {
                needed_by = Some(listener);
            }
        }
        let user = match (&config.first_user, &config.first_password_file) {
            (None, None) => None,
            (Some(name), Some(path)) => {
                let bytes = std::fs::read(path).map_err(|error| error.to_string());
                let text = bytes.and_then(|bytes| decode(&bytes)).map_err(|error| {
                    Failure::new(format!("cannot read {}: {error}", path.display()))
                        .with_advice("The file must be readable and contain only the password.")
                })?;
                // Editors end a file with a line end.
                let password = text.trim_end_matches(['\r', '\n']);
                if password.is_empty() {
                    return Err(Failure::new(format!("{} is empty", path.display()))
                        .with_advice("Write the password to that file."));
                }
                // A Secret that was made with `echo` ends with a line end too.
                Some((name.trim().to_string(), keys_of(password)))
            }
            (Some(_), None) => {
                return Err(Failure::new("first-user: no password was given")
                    .with_advice("Add --first-password-file FILE."));
            }
            (None, Some(_)) => {
                return Err(Failure::new("first-password-file: --first-user is not set")
                    .with_advice("Add the user name, such as --first-user admin."));
            }
        };
        let mut listed = Vec::from_iter(config.scram_users.clone());
        listed.sort_by_key(|(name, _)| Some(name) != config.first_scram_user.as_ref());
        let admits_anonymous = |listener: &&Listener| !config.authenticates(listener);
        let open = config.listeners.iter().filter(admits_anonymous);
        Ok(FirstUser {
            user,
            listed,
            needed_by: needed_by.map(|listener| listener.name.clone()),
            has_admin_login: config.admin_login,
            authenticates: config.authenticates_clients(),
            open: (open.filter(|listener| !listener.is_local()))
                .map(|listener| listener.addresses[0].clone())
                .collect(),
            is_ready: Arc::default(),
        })
    }

    /// Checks that the listeners and the configured users fit each other in a cluster that has no users yet.
    pub fn check_without_users(&self) -> Result<(), String> {
        match (&self.needed_by, &self.user) {
            (Some(listener), None) if self.listed.is_empty() => Err(format!(
                "listener {listener} requires SASL authentication, but there is no user: create one with \
                 --first-user admin --first-password-file FILE, or check --data-dir if there should be users"
            )),
            (None, Some(_)) if !self.has_admin_login => Err(
                "first-user: no listener authenticates users by password. Add a SASL listener, such as --listen \
                 SASL_SSL://0.0.0.0:9092; a user for the console alone is created with `millrace user add`"
                    .to_string(),
            ),
            _ => Ok(()),
        }
    }

    /// Applies the configured users on shard 0. The other shards wait for that.
    pub async fn prepare(&self, broker: &Broker) -> Result<(), String> {
        if broker.shard() > 0 {
            while !self.is_ready.load(Ordering::Acquire) && !broker.stopping() {
                rt::sleep(READY_POLL_INTERVAL).await;
            }
            return Ok(());
        }
        let image = broker.image();
        if unlisted(&image, image.node_id, &self.listed_names()).len() == image.users.len() {
            self.check_without_users()?;
        }
        let time = if self.authenticates {
            FirstUserTime::Startup
        } else {
            FirstUserTime::Serving
        };
        self.apply(broker, time).await?;
        let (access, image) = (broker.access(), broker.image());
        if image.feature_level >= FeatureLevel::V7 && access.local().ignores_acls(&image) {
            return Err(format!("this node {IGNORED_ACLS}"));
        }
        record_other_principals(broker).await?;
        let revoked = access.revoke_anonymous().await;
        revoked.map_err(|error| format!("cannot remove the ACLs of {ANONYMOUS}: {error}"))?;
        self.log_warnings(&broker.image());
        self.is_ready.store(true, Ordering::Release);
        Ok(())
    }

    /// Applies what needs feature level 7 once the cluster has reached that level.
    pub async fn follow_upgrade(self, broker: Broker) {
        let mut is_pending = broker.image().feature_level < FeatureLevel::V7;
        while is_pending && (rt::timeout(UPGRADE_POLL_INTERVAL, broker.stopped()).await).is_none() {
            if broker.image().feature_level < FeatureLevel::V7 {
                continue;
            }
            let applied = async {
                self.add_first(&broker, FirstUserTime::Serving).await?;
                record_other_principals(&broker).await?;
                self.record_list(&broker).await
            };
            match applied.await {
                Ok(()) => is_pending = false,
                Err(why) => tracing::warn!("{why}; retrying"),
            }
        }
    }

    async fn apply(&self, broker: &Broker, time: FirstUserTime) -> Result<(), String> {
        // Deletions come first: a user that replaces all others is a first user.
        self.record_list(broker).await?;
        self.add_first(broker, time).await?;
        for (name, password) in &self.listed {
            let is_current = broker.image().users.get(name).is_some_and(|user| {
                let mut keys = user.keys.iter();
                keys.all(|(hash, keys)| scram::is_password(*hash, keys, password))
            });
            if is_current {
                continue;
            }
            let access = broker.access();
            let changed = access.change_user(name, keys_of(password), Vec::new(), true);
            changed.await.map_err(|error| {
                format!("cannot set the password of the SCRAM user {name}: {error}")
            })?;
            tracing::info!(name, "set the password of a listed SCRAM user");
        }
        self.record_list(broker).await
    }

    async fn add_first(&self, broker: &Broker, time: FirstUserTime) -> Result<(), String> {
        let Some((name, keys)) = &self.user else {
            return Ok(());
        };
        let image = broker.image();
        let exists = image.users.contains_key(name);
        if !takes_administrator(&image, true) {
            if !exists {
                tracing::warn!(
                    "first-user: {name} was not created, because the flag applies once; add users with `millrace user add`"
                );
            }
            return Ok(());
        }
        if image.feature_level < FeatureLevel::V7 && !image.users.is_empty() {
            tracing::warn!(
                "first-user: users already exist, so {name} becomes a superuser only with `millrace cluster upgrade`"
            );
            return Ok(());
        }
        if broker.access().first_user_needs_upgrade() {
            return Err(
                "--first-user would cut off the clients with JAAS passwords, certificates, tokens or tickets below feature level 7. \
                 Start this node with its previous flags, and run `millrace cluster upgrade` first"
                    .to_string(),
            );
        }
        // Running clients may use the current password.
        let keeps_password = exists && time == FirstUserTime::Serving;
        let keys = if keeps_password {
            Keys::new()
        } else {
            keys.clone()
        };
        let added = broker.access().add_first_user(name, keys, time).await;
        added.map_err(|error| format!("cannot create the first user: {error}"))
    }

    /// The listed users that the list alone keeps in the cluster.
    fn listed_names(&self) -> BTreeSet<String> {
        let names = self.listed.iter().map(|(name, _)| name.clone());
        names.filter(|name| !self.is_first(name)).collect()
    }

    fn is_first(&self, name: &str) -> bool {
        self.user.as_ref().is_some_and(|(first, _)| first == name)
    }

    /// Marks the listed users, and deletes those that were taken off the list.
    async fn record_list(&self, broker: &Broker) -> Result<(), String> {
        let (image, names) = (broker.image(), self.listed_names());
        let node = image.node_id;
        let deleted = unlisted(&image, node, &names);
        let mut users = names.iter().filter_map(|name| image.users.get(name));
        let is_recorded = deleted.is_empty() && users.all(|user| user.listed_by.is_some());
        if is_recorded || image.feature_level < FeatureLevel::V7 {
            return Ok(());
        }
        for name in &deleted {
            let revoked = broker.access().revoke_full_access(name).await;
            revoked.map_err(|error| format!("cannot remove the ACLs of User:{name}: {error}"))?;
        }
        let command = Command::ChangeAccess(AccessChange::ListUsers { node, names });
        let recorded = broker.metadata.propose(command).await;
        recorded.map_err(|error| format!("cannot update the listed SCRAM users: {error}"))?;
        for name in deleted {
            tracing::info!(name, "deleted a SCRAM user that is no longer listed");
        }
        Ok(())
    }

    fn log_warnings(&self, image: &Image) {
        let listed = self.listed_names();
        let unmarked = image.users.iter().filter(|(name, user)| {
            user.listed_by.is_none() && !listed.contains(*name) && !self.is_first(name)
        });
        let mut unmarked = unmarked.map(|(name, _)| name);
        if let Some(first) = unmarked.next().filter(|_| !self.listed.is_empty()) {
            tracing::warn!(
                first,
                count = 1 + unmarked.count(),
                "SCRAM users that no variable lists can still authenticate; `millrace user` lists and deletes them"
            );
        }
        if !image.has_authorizer() && !image.users.is_empty() {
            tracing::warn!(
                "authorization is off, so every user has full access; --first-user enables ACLs, unless authorizer.class.name is empty"
            );
        }
        warn_if_no_superuser(image);
        let anonymous = Requester {
            principal: ANONYMOUS,
            address: Ipv4Addr::UNSPECIFIED.into(),
        };
        for address in &self.open {
            if !image.judges(ANONYMOUS) {
                tracing::warn!(
                    "{address} has no authentication: any client that reaches it can read and change everything; to require \
                     SASL: --listen SASL_SSL://{address} --tls-cert FILE --tls-key FILE --first-user NAME \
                     --first-password-file FILE"
                );
            } else if image.allows_any(anonymous, Operation::Describe, Resource::Topic) {
                tracing::warn!(
                    "{address} has no authentication: any client that reaches it has the permissions of {ANONYMOUS}"
                );
            } else {
                tracing::warn!(
                    "clients of {address} are {ANONYMOUS}, which has no access to any topic; `millrace acl add ANONYMOUS` grants some"
                );
            }
        }
    }
}

async fn record_other_principals(broker: &Broker) -> Result<(), String> {
    let recorded = broker.access().record_other_principals().await;
    recorded.map_err(|error| format!("cannot record how clients authenticate: {error}"))
}

fn keys_of(password: &str) -> Keys {
    Keys::from(ScramHash::ALL.map(|hash| (hash, scram::new_keys(hash, password))))
}

/// Token principals are not cluster users, so there is no superuser unless one is configured.
fn warn_if_no_superuser(image: &Image) {
    let settings = &image.broker_config;
    if image.has_authorizer()
        && !settings.allow_everyone_if_no_acl_found
        && settings.super_users.is_empty()
        && !image.users.values().any(|user| user.superuser)
        && image.acls.is_empty()
    {
        tracing::warn!(
            "authorization is on, but there is no superuser and no ACL, so every client is denied; name a superuser with \
             --set super.users=User:NAME, or create one on a SASL listener with --first-user"
        );
    }
}
