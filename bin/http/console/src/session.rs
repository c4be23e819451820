//! Authenticates API requests by session cookie or HTTP basic authentication, and issues CSRF tokens.
//!
//! Sessions are in the memory of one node. They end when the user's password changes.

use super::Api;
use super::caller::Caller;
use aws_lc_rs::hmac;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use millrace_common::config::ConsoleMode;
use millrace_http_monitor::lock;
use millrace_http_server::basic_auth::{self, VerifiedUser};
use millrace_http_server::error::{ApiError, ApiResult, respond};
use millrace_http_server::guard::header_text;
use millrace_http_server::input::parse_body;
use millrace_meta::Image;
use millrace_meta::access::Operation;
use serde::Deserialize;
use serde_json::json;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

const LIFETIME: Duration = Duration::from_secs(12 * 3_600);
/// Beyond either limit, the oldest session ends.
const SESSIONS_MAX: usize = 4_096;
const SESSIONS_PER_USER_MAX: usize = 64;

#[derive(Clone)]
pub enum Identity {
    Anonymous,
    Basic(VerifiedUser),
    Session(VerifiedUser, String),
}

impl Identity {
    pub fn user(&self) -> Option<&str> {
        match self {
            Identity::Anonymous => None,
            Identity::Basic(user) | Identity::Session(user, _) => Some(&user.name),
        }
    }

    fn csrf_subject(&self) -> String {
        match self {
            Identity::Anonymous => "anonymous".to_owned(),
            Identity::Basic(user) => format!("user {}", user.name),
            Identity::Session(_, id) => format!("session {id}"),
        }
    }
}

pub struct Sessions {
    open: Mutex<HashMap<String, (VerifiedUser, Instant)>>,
    csrf_key: hmac::Key,
}

fn random_token() -> String {
    let mut bytes = [0; 32];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system has random numbers");
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Browsers share cookies between the ports of a host, so each node needs its own name.
fn cookie_name(image: &Image) -> String {
    format!(
        "millrace-{:08x}-{}",
        crc32fast::hash(image.cluster_id.as_bytes()),
        image.node_id
    )
}

/// Without `WWW-Authenticate: Basic`, which would open the browser's own dialog.
fn unauthorized(message: &str) -> ApiError {
    ApiError::new(StatusCode::UNAUTHORIZED, message)
}

const WRONG_PASSWORD: &str = "wrong user name or password";

impl Sessions {
    pub fn new() -> Sessions {
        Sessions {
            open: Mutex::default(),
            csrf_key: hmac::Key::new(hmac::HMAC_SHA256, random_token().as_bytes()),
        }
    }

    pub async fn identify(
        &self,
        headers: &HeaderMap,
        image: &Image,
        address: IpAddr,
    ) -> ApiResult<Identity> {
        if image.users.is_empty() {
            return Ok(Identity::Anonymous);
        }
        let prefix = cookie_name(image) + "=";
        let cookies = headers
            .get_all(header::COOKIE)
            .iter()
            .flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
        let ids: Vec<_> = cookies
            .filter_map(|cookie| cookie.trim_ascii().strip_prefix(prefix.as_bytes()))
            .map(String::from_utf8_lossy)
            .collect();
        for id in ids {
            if let Some((user, _)) = lock(&self.open).get(&*id) {
                return Ok(Identity::Session(user.clone(), id.into_owned()));
            }
        }
        let credentials = basic_auth::credentials(headers);
        let (name, password) = credentials.ok_or_else(|| {
            unauthorized("authentication required: use the name and password of a SCRAM user")
        })?;
        let user = basic_auth::verify(&image.users, name, password, (address, "console")).await;
        user.map(Identity::Basic)
            .ok_or_else(|| unauthorized(WRONG_PASSWORD))
    }

    pub fn check_valid(&self, identity: &Identity, image: &Image) -> ApiResult<()> {
        let is_valid = match identity {
            Identity::Anonymous => image.users.is_empty(),
            Identity::Basic(user) => user.is_current(&image.users),
            Identity::Session(user, id) => {
                user.is_current(&image.users)
                    && lock(&self.open)
                        .get(id)
                        .is_some_and(|(_, since)| since.elapsed() < LIFETIME)
            }
        };
        is_valid
            .then_some(())
            .ok_or_else(|| unauthorized("the session has ended; sign in again"))
    }

    pub fn check_csrf(&self, identity: &Identity, headers: &HeaderMap) -> ApiResult<()> {
        let token = header_text(headers, "x-csrf-token")
            .map(|text| URL_SAFE_NO_PAD.decode(text.trim_matches('"')));
        if matches!(token, Some(Ok(token)) if hmac::verify(&self.csrf_key, identity.csrf_subject().as_bytes(), &token).is_ok())
        {
            return Ok(());
        }
        Err(ApiError::forbidden(
            "a change needs the header X-CSRF-Token, with the csrf_token of GET /api/v1/session from the same node and user",
        ))
    }

    fn open(&self, user: VerifiedUser) -> String {
        let (mut open, id) = (lock(&self.open), random_token());
        let is_user_full = open
            .values()
            .filter(|(other, _)| other.name == user.name)
            .count()
            >= SESSIONS_PER_USER_MAX;
        if is_user_full || open.len() >= SESSIONS_MAX {
            let candidates = open
                .iter()
                .filter(|(_, (other, _))| !is_user_full || other.name == user.name);
            let oldest = candidates
                .min_by_key(|(_, (_, since))| *since)
                .map(|(id, _)| id.clone());
            open.retain(|id, _| Some(id) != oldest.as_ref());
        }
        open.insert(id.clone(), (user, Instant::now()));
        id
    }
}

fn with_cookie(image: &Image, value: &str) -> Response {
    let cookie = format!("{}={value}; HttpOnly; SameSite=Strict", cookie_name(image));
    ([(header::SET_COOKIE, cookie)], respond(json!({}))).into_response()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SignIn {
    user: String,
    password: String,
}

pub async fn sign_in(api: &Api, headers: &HeaderMap, address: IpAddr, body: &[u8]) -> ApiResult {
    let SignIn { user, password } = parse_body(body)?;
    let image = api.monitor.catch_up().await?;
    let user = basic_auth::verify(&image.users, user, password, (address, "console"))
        .await
        .ok_or_else(|| unauthorized(WRONG_PASSWORD))?;
    let is_https =
        header_text(headers, header::ORIGIN).is_some_and(|origin| origin.starts_with("https:"));
    Ok(with_cookie(
        &image,
        &(api.sessions.open(user) + if is_https { "; Secure" } else { "" }),
    ))
}

pub fn sign_out(caller: &Caller) -> Response {
    if let Identity::Session(_, id) = &caller.identity {
        lock(&caller.api.sessions.open).remove(id);
    }
    with_cookie(&caller.image, "; Max-Age=0")
}

pub fn describe(caller: &Caller) -> Response {
    let token = hmac::sign(
        &caller.api.sessions.csrf_key,
        caller.identity.csrf_subject().as_bytes(),
    );
    respond(json!({
        "user": caller.identity.user(),
        "csrf_token": URL_SAFE_NO_PAD.encode(token),
        "read_only": caller.api.settings.mode == ConsoleMode::ReadOnly,
        "node": caller.image.node_id,
        "cluster_id": caller.image.cluster_id,
        "version": millrace_common::version::RELEASE,
        "commit": millrace_common::version::COMMIT,
        "cluster_operations": caller.allowed(super::caller::CLUSTER, &[Operation::Describe, Operation::DescribeConfigs, Operation::Alter]),
    }))
}
