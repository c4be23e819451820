//! SCRAM (RFC 5802) as Kafka uses it: both sides of the exchange, and the credentials that a server stores.
//!
//! Keys are compared in constant time, and an unknown user fails at the same step as a wrong password.

use aws_lc_rs::{constant_time, digest, hmac, pbkdf2, rand};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_types::credentials::Users;
use millrace_types::credentials::{ScramHash, ScramKeys, Secret};
use std::num::NonZeroU32;

/// PBKDF2 iteration counts: Kafka's bounds, and the count for new passwords.
pub const ITERATIONS_MIN: u32 = 4_096;
pub const ITERATIONS_MAX: u32 = 16_384;
const ITERATIONS: u32 = 8_192;
/// The most iterations that a client accepts from a server, which may exceed Kafka's bound.
const CLIENT_ITERATIONS_MAX: u32 = 10_000_000;
const SALT_BYTES: usize = 24;

/// Why an exchange failed. Clients get no more detail than this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ScramError {
    #[error("malformed SCRAM message")]
    Malformed,
    #[error("channel binding and delegation tokens are not supported")]
    Unsupported,
    #[error("wrong user name or password")]
    Wrong,
}

fn algorithms(
    hash: ScramHash,
) -> (
    hmac::Algorithm,
    &'static digest::Algorithm,
    pbkdf2::Algorithm,
) {
    match hash {
        ScramHash::Sha256 => (
            hmac::HMAC_SHA256,
            &digest::SHA256,
            pbkdf2::PBKDF2_HMAC_SHA256,
        ),
        ScramHash::Sha512 => (
            hmac::HMAC_SHA512,
            &digest::SHA512,
            pbkdf2::PBKDF2_HMAC_SHA512,
        ),
    }
}

fn sign(hash: ScramHash, key: &[u8], message: &[u8]) -> Vec<u8> {
    let key = hmac::Key::new(algorithms(hash).0, key);
    hmac::sign(&key, message).as_ref().to_vec()
}

fn digest_of(hash: ScramHash, bytes: &[u8]) -> Vec<u8> {
    digest::digest(algorithms(hash).1, bytes).as_ref().to_vec()
}

fn xor(a: &[u8], b: &[u8]) -> Vec<u8> {
    a.iter().zip(b).map(|(a, b)| a ^ b).collect()
}

/// Computes SaltedPassword, the form in which a password is sent to be stored. Deliberately takes milliseconds.
pub fn salt_password(hash: ScramHash, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
    let (_, digest, derive) = algorithms(hash);
    let mut salted = vec![0; digest.output_len()];
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(derive, iterations, salt, password.as_bytes(), &mut salted);
    salted
}

/// Derives the credential that a server stores from a salted password.
pub fn keys_of(hash: ScramHash, salted: &[u8], salt: &[u8], iterations: u32) -> ScramKeys {
    let client_key = sign(hash, salted, b"Client Key");
    ScramKeys {
        iterations,
        salt: Secret(salt.to_vec()),
        stored_key: Secret(digest_of(hash, &client_key)),
        server_key: Secret(sign(hash, salted, b"Server Key")),
    }
}

/// Salts a password with a random salt. Returns the salted password, the salt and the iteration count.
pub fn new_password(hash: ScramHash, password: &str) -> (Vec<u8>, Vec<u8>, u32) {
    let mut salt = vec![0; SALT_BYTES];
    rand::fill(&mut salt).expect("the system has random numbers");
    let salted = salt_password(hash, password, &salt, ITERATIONS);
    (salted, salt, ITERATIONS)
}

/// Keys for a new password.
pub fn new_keys(hash: ScramHash, password: &str) -> ScramKeys {
    let (salted, salt, iterations) = new_password(hash, password);
    keys_of(hash, &salted, &salt, iterations)
}

/// Whether a password matches a user's keys.
pub fn is_password(hash: ScramHash, keys: &ScramKeys, password: &str) -> bool {
    let salted = salt_password(hash, password, &keys.salt.0, keys.iterations);
    let found = keys_of(hash, &salted, &keys.salt.0, keys.iterations);
    constant_time::verify_slices_are_equal(&found.stored_key.0, &keys.stored_key.0).is_ok()
}

/// A user's keys for each hash, with decoys for those that do not exist. The flag marks the real ones.
pub struct Claim(Vec<(ScramHash, ScramKeys, bool)>);

impl Claim {
    /// `secret` is the same on all nodes and unknown to clients.
    pub fn new(users: &Users, name: &str, secret: &[u8]) -> Claim {
        let user = users.get(name);
        // Decoys take as long to check as real keys.
        let one = |hash| match user.and_then(|user| user.keys.get(&hash)) {
            Some(keys) => (hash, keys.clone(), true),
            None => (hash, decoy_keys(hash, name, secret), false),
        };
        Claim(ScramHash::ALL.map(one).into())
    }

    /// The stored key that the password matches; a user may have a different password for each mechanism. Takes milliseconds.
    pub fn proven_by(self, password: &str) -> Option<(ScramHash, Secret)> {
        let mut all = self.0.into_iter();
        let fits = |(hash, keys, is_known): &(ScramHash, ScramKeys, bool)| {
            is_password(*hash, keys, password) && *is_known
        };
        all.find(fits)
            .map(|(hash, keys, _)| (hash, keys.stored_key))
    }
}

/// Keys that match no password. They are stable for a name, so that an unknown user looks like any other.
pub fn decoy_keys(hash: ScramHash, name: &str, secret: &[u8]) -> ScramKeys {
    let of = |what: &str| Secret(sign(hash, secret, format!("{what} {name}").as_bytes()));
    let mut salt = of("salt");
    salt.0.truncate(SALT_BYTES);
    ScramKeys {
        iterations: ITERATIONS,
        salt,
        stored_key: of("stored"),
        server_key: of("server"),
    }
}

/// A random nonce: printable, and without commas.
fn new_nonce() -> String {
    let mut bytes = [0; 24];
    rand::fill(&mut bytes).expect("the system has random numbers");
    STANDARD.encode(bytes)
}

/// The server's state after the server-first message.
pub struct ServerExchange {
    hash: ScramHash,
    user: String,
    /// The user's keys, or decoys.
    keys: ScramKeys,
    is_known: bool,
    /// The GS2 header, which the client must repeat.
    gs2_header: Box<str>,
    /// The client's nonce, followed by the server's.
    nonce: String,
    client_nonce_len: usize,
    /// Both first messages, as they were sent.
    messages: String,
}

impl ServerExchange {
    /// Responds to the client-first message. `find` looks up a user's keys; `secret` is the same on all nodes.
    ///
    /// # Errors
    /// The message is malformed, or requests an unsupported feature.
    pub fn begin(
        hash: ScramHash,
        message: &[u8],
        secret: &[u8],
        find: impl FnOnce(&str) -> Option<ScramKeys>,
    ) -> Result<(ServerExchange, Vec<u8>), ScramError> {
        let text = std::str::from_utf8(message).map_err(|_| ScramError::Malformed)?;
        let mut parts = text.splitn(3, ',');
        let (flag, authzid) = (parts.next(), parts.next());
        let (Some(flag), Some(authzid), Some(bare)) = (flag, authzid, parts.next()) else {
            return Err(ScramError::Malformed);
        };
        if flag != "n" {
            return Err(ScramError::Unsupported);
        }
        let mut fields = bare.split(',');
        let name = fields.next().and_then(|field| field.strip_prefix("n="));
        let nonce = fields.next().and_then(|field| field.strip_prefix("r="));
        let (Some(name), Some(nonce)) = (name, nonce) else {
            return Err(ScramError::Malformed);
        };
        if fields.any(|field| field == "tokenauth=true") {
            return Err(ScramError::Unsupported);
        }
        let user = unescape(name).ok_or(ScramError::Malformed)?;
        let authorization_id = match authzid.strip_prefix("a=") {
            Some(other) => unescape(other).ok_or(ScramError::Malformed)?,
            None if authzid.is_empty() => user.clone(),
            None => return Err(ScramError::Malformed),
        };
        let known = find(&user).filter(|_| authorization_id == user);
        let is_known = known.is_some();
        let keys = known.unwrap_or_else(|| decoy_keys(hash, &user, secret));
        let client_nonce_len = nonce.len();
        let nonce = format!("{nonce}{}", new_nonce());
        let salt = STANDARD.encode(&keys.salt.0);
        let server_first = format!("r={nonce},s={salt},i={}", keys.iterations);
        let exchange = ServerExchange {
            hash,
            user,
            keys,
            is_known,
            gs2_header: format!("{flag},{authzid},").into(),
            nonce,
            client_nonce_len,
            messages: format!("{bare},{server_first}"),
        };
        Ok((exchange, server_first.into_bytes()))
    }

    /// The user that the client claims to be, if that user exists.
    pub fn known_user(&self) -> Option<&str> {
        self.is_known.then_some(&self.user)
    }

    /// What the proof is checked against.
    pub fn stored_key(&self) -> Secret {
        self.keys.stored_key.clone()
    }

    /// librdkafka before 2.6.1 prepends the client's nonce once more. The proof still covers the server's, so nothing can be replayed.
    fn accepts_nonce(&self, nonce: &str) -> bool {
        nonce
            .strip_suffix(&self.nonce)
            .is_some_and(|prefix| ["", &self.nonce[..self.client_nonce_len]].contains(&prefix))
    }

    /// Verifies the client-final message. Returns the user and the server-final message.
    ///
    /// # Errors
    /// The message is malformed, the proof is wrong, or the user does not exist.
    pub fn finish(self, message: &[u8]) -> Result<(String, Vec<u8>), ScramError> {
        let text = std::str::from_utf8(message).map_err(|_| ScramError::Malformed)?;
        let (without_proof, proof) = text.rsplit_once(",p=").ok_or(ScramError::Malformed)?;
        let mut fields = without_proof.split(',');
        let header = fields.next().and_then(|field| field.strip_prefix("c="));
        let nonce = fields.next().and_then(|field| field.strip_prefix("r="));
        let header = header.and_then(|header| STANDARD.decode(header).ok());
        let proof = STANDARD.decode(proof).map_err(|_| ScramError::Malformed)?;
        if header.as_deref() != Some(self.gs2_header.as_bytes())
            || !nonce.is_some_and(|nonce| self.accepts_nonce(nonce))
        {
            return Err(ScramError::Malformed);
        }
        let signed = format!("{},{without_proof}", self.messages);
        let signature = sign(self.hash, &self.keys.stored_key.0, signed.as_bytes());
        let client_key = xor(&proof, &signature);
        let stored = digest_of(self.hash, &client_key);
        let fits = constant_time::verify_slices_are_equal(&stored, &self.keys.stored_key.0);
        if fits.is_err() || proof.len() != signature.len() || !self.is_known {
            return Err(ScramError::Wrong);
        }
        let own = sign(self.hash, &self.keys.server_key.0, signed.as_bytes());
        Ok((
            self.user,
            format!("v={}", STANDARD.encode(own)).into_bytes(),
        ))
    }
}

/// The client's state after the client-first message.
pub struct ClientExchange {
    hash: ScramHash,
    password: String,
    nonce: String,
    bare: String,
}

impl ClientExchange {
    pub fn begin(hash: ScramHash, user: &str, password: &str) -> (ClientExchange, Vec<u8>) {
        let nonce = new_nonce();
        let bare = format!("n={},r={nonce}", escape(user));
        let message = format!("n,,{bare}").into_bytes();
        let exchange = ClientExchange {
            hash,
            password: password.to_string(),
            nonce,
            bare,
        };
        (exchange, message)
    }

    /// Responds to the server-first message. Returns the client-final message and the expected server-final message.
    ///
    /// # Errors
    /// The message is malformed, or the iteration count is out of range.
    pub fn prove(self, server_first: &[u8]) -> Result<(Vec<u8>, Vec<u8>), ScramError> {
        self.prove_with(server_first, salt_password)
    }

    /// Like [`prove`](Self::prove), with `derive` in place of [`salt_password`]. A client may cache its result (RFC 5802, section 5.1).
    ///
    /// # Errors
    /// As for [`prove`](Self::prove).
    pub fn prove_with(
        self,
        server_first: &[u8],
        derive: impl FnOnce(ScramHash, &str, &[u8], u32) -> Vec<u8>,
    ) -> Result<(Vec<u8>, Vec<u8>), ScramError> {
        let text = std::str::from_utf8(server_first).map_err(|_| ScramError::Malformed)?;
        let field = |name: &str| text.split(',').find_map(|field| field.strip_prefix(name));
        let (Some(nonce), Some(salt), Some(iterations)) = (field("r="), field("s="), field("i="))
        else {
            return Err(ScramError::Malformed);
        };
        let salt = STANDARD.decode(salt).map_err(|_| ScramError::Malformed)?;
        let iterations: u32 = iterations.parse().map_err(|_| ScramError::Malformed)?;
        let is_in_range = (ITERATIONS_MIN..=CLIENT_ITERATIONS_MAX).contains(&iterations);
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() || !is_in_range {
            return Err(ScramError::Malformed);
        }
        let salted = derive(self.hash, &self.password, &salt, iterations);
        let client_key = sign(self.hash, &salted, b"Client Key");
        let keys = keys_of(self.hash, &salted, &salt, iterations);
        let without_proof = format!("c={},r={nonce}", STANDARD.encode("n,,"));
        let signed = format!("{},{text},{without_proof}", self.bare);
        let signature = sign(self.hash, &keys.stored_key.0, signed.as_bytes());
        let proof = STANDARD.encode(xor(&client_key, &signature));
        let own = sign(self.hash, &keys.server_key.0, signed.as_bytes());
        let message = format!("{without_proof},p={proof}").into_bytes();
        Ok((message, format!("v={}", STANDARD.encode(own)).into_bytes()))
    }
}

fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut text = parts.next()?.to_string();
    for part in parts {
        let (sign, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            (None, None) => return None,
        };
        text.push(sign);
        text.push_str(rest);
    }
    (!text.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authenticate(
        user: &str,
        password: &str,
        known: &str,
    ) -> Result<(String, Vec<u8>), ScramError> {
        let hash = ScramHash::Sha512;
        let keys = new_keys(hash, known);
        let find = |name: &str| (name == "a=b,c").then_some(keys);
        let (client, first) = ClientExchange::begin(hash, user, password);
        let (server, answer) = ServerExchange::begin(hash, &first, b"x", find)?;
        let (proof, expected) = client.prove(&answer)?;
        let (user, own) = server.finish(&proof)?;
        assert_eq!(own, expected, "the server proves that it knows the user");
        Ok((user, own))
    }

    #[test]
    fn only_the_correct_password_authenticates() {
        assert_eq!(authenticate("a=b,c", "käse", "käse").unwrap().0, "a=b,c");
        assert_eq!(
            authenticate("a=b,c", "kase", "käse"),
            Err(ScramError::Wrong)
        );
        assert_eq!(
            authenticate("other", "käse", "käse"),
            Err(ScramError::Wrong)
        );
    }

    #[test]
    fn final_nonce_may_only_repeat_the_client_nonce() {
        let hash = ScramHash::Sha256;
        let salted = salt_password(hash, "pencil", b"salt", 4096);
        let keys = keys_of(hash, &salted, b"salt", 4096);
        // Always with a valid proof, so that only the nonce decides.
        let finish = |final_nonce: fn(&str) -> String| {
            let find = |_: &str| Some(keys.clone());
            let (server, _) = ServerExchange::begin(hash, b"n,,n=u,r=abc", b"", find).unwrap();
            let without_proof = format!("c=biws,r={}", final_nonce(&server.nonce));
            let signed = format!("{},{without_proof}", server.messages);
            let signature = sign(hash, &keys.stored_key.0, signed.as_bytes());
            let proof = STANDARD.encode(xor(&sign(hash, &salted, b"Client Key"), &signature));
            server
                .finish(format!("{without_proof},p={proof}").as_bytes())
                .map(drop)
        };
        assert_eq!(finish(|nonce| nonce.into()), Ok(()));
        assert_eq!(finish(|nonce| format!("abc{nonce}")), Ok(()));
        let rejected: [fn(&str) -> String; 5] = [
            |_| "abc".into(),
            |nonce| nonce[3..].into(),
            |nonce| format!("ab{nonce}"),
            |nonce| format!("abcabc{nonce}"),
            |nonce| format!("{nonce}abc"),
        ];
        for final_nonce in rejected {
            assert_eq!(finish(final_nonce), Err(ScramError::Malformed));
        }
    }

    /// The exchange of RFC 7677, section 3. The state is built by hand because the server's nonce is random.
    #[test]
    fn matches_the_rfc_7677_test_vector() {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let keys = keys_of(
            ScramHash::Sha256,
            &salt_password(ScramHash::Sha256, "pencil", &salt, 4096),
            &salt,
            4096,
        );
        let server = ServerExchange {
            hash: ScramHash::Sha256,
            user: "user".into(),
            keys,
            is_known: true,
            gs2_header: "n,,".into(),
            nonce: "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0".into(),
            client_nonce_len: 20,
            messages: "n=user,r=rOprNGfwEbeRWgbNEkqO,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                       s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
                .into(),
        };
        let last = b"c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                     p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        let (_, own) = server.finish(last).unwrap();
        assert_eq!(own, b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }

    #[test]
    fn an_unknown_user_looks_like_any_other() {
        let answer = |name: &str| {
            let first = format!("n,,n={name},r=abc");
            let begun =
                ServerExchange::begin(ScramHash::Sha256, first.as_bytes(), b"secret", |_| None);
            let answer = String::from_utf8(begun.unwrap().1).unwrap();
            answer.split_once(",s=").unwrap().1.to_string()
        };
        assert_eq!(answer("a"), answer("a"));
        assert_ne!(answer("a"), answer("b"));
    }

    #[test]
    fn unsupported_and_malformed_messages_are_rejected() {
        let begin = |first: &str| {
            let begun = ServerExchange::begin(ScramHash::Sha256, first.as_bytes(), b"", |_| None);
            begun.map(drop)
        };
        assert_eq!(begin("y,,n=a,r=b"), Err(ScramError::Unsupported));
        assert_eq!(begin("p=tls-unique,,n=a,r=b"), Err(ScramError::Unsupported));
        assert_eq!(
            begin("n,,n=a,r=b,tokenauth=true"),
            Err(ScramError::Unsupported)
        );
        for wrong in [
            "",
            "n,,",
            "n,,n=a",
            "n,,r=b,n=a",
            "n,x,n=a,r=b",
            "n,,n=a=,r=b",
            "n,,n=,r=b",
        ] {
            assert_eq!(begin(wrong), Err(ScramError::Malformed), "{wrong}");
        }
        assert_eq!(begin("n,a=a,n=a,r=b"), Ok(()));
    }

    #[test]
    fn replayed_proof_is_rejected() {
        let hash = ScramHash::Sha256;
        let keys = new_keys(hash, "secret");
        let begin = |client: &[u8]| {
            let keys = keys.clone();
            ServerExchange::begin(hash, client, b"", |_| Some(keys)).unwrap()
        };
        let (client, first) = ClientExchange::begin(hash, "a", "secret");
        let (_, answer) = begin(&first);
        let (again, _) = begin(&first);
        let (proof, _) = client.prove(&answer).unwrap();
        assert_eq!(again.finish(&proof), Err(ScramError::Malformed));
    }
}
