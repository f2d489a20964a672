//! The server's side of SCRAM (RFC 5802), and what it stores instead of a password (RFC 5803).

use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use headwater_env::Env;
use ring::digest;
use subtle::ConstantTimeEq;

use crate::ScramMechanism;

/// Kafka's default, and the minimum of RFC 7677.
const DEFAULT_ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).unwrap();
/// The length of the salts that this crate creates, in bytes.
pub(crate) const SALT_BYTES: usize = 24;
/// The longest salt that a user can have, in bytes.
const SALT_BYTES_MAX: usize = 1024;

/// Checks the password of a user, but does not reveal it.
#[derive(Clone)]
pub struct ScramCredential {
    mechanism: ScramMechanism,
    iterations: NonZeroU32,
    salt: Vec<u8>,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
}

impl ScramCredential {
    /// The numbers of iterations that Kafka allows.
    const ITERATIONS: RangeInclusive<u32> = 4096..=16_384;

    /// Creates the credential for a password that a client has salted (KIP-554).
    ///
    /// # Errors
    /// Says which argument is out of range.
    pub fn new(
        mechanism: ScramMechanism,
        iterations: i32,
        salt: &[u8],
        salted_password: &[u8],
    ) -> Result<Self, String> {
        let valid = u32::try_from(iterations).ok().filter(|count| Self::ITERATIONS.contains(count));
        let iterations = valid.and_then(NonZeroU32::new).ok_or_else(|| {
            format!(
                "{iterations} iterations are not allowed; use {} to {}",
                Self::ITERATIONS.start(),
                Self::ITERATIONS.end()
            )
        })?;
        if !(1..=SALT_BYTES_MAX).contains(&salt.len()) || salted_password.is_empty() {
            return Err(format!(
                "the salt must have 1 to {SALT_BYTES_MAX} bytes, and the salted password at least one"
            ));
        }
        Ok(Self::of_salted(mechanism, iterations, salt, salted_password))
    }

    /// Creates one credential for each mechanism, with random salts. Blocks for some milliseconds.
    pub fn for_all_mechanisms(env: &Env, password: &str) -> Vec<Self> {
        let create = |mechanism| {
            let mut salt = [0; SALT_BYTES];
            env.fill_random(&mut salt);
            Self::of_password(mechanism, password, &salt)
        };
        ScramMechanism::ALL.map(create).into()
    }

    /// `salt` must be random.
    pub(crate) fn of_password(mechanism: ScramMechanism, password: &str, salt: &[u8]) -> Self {
        let salted = mechanism.salted_password(password.as_bytes(), salt, DEFAULT_ITERATIONS);
        Self::of_salted(mechanism, DEFAULT_ITERATIONS, salt, &salted)
    }

    /// Creates a credential that no password fits. It takes the place of an unknown user's, so that a login does not
    /// reveal which users exist.
    pub(crate) fn decoy(mechanism: ScramMechanism, secret: &[u8], user: &str) -> Self {
        let salt = mechanism.sign(secret, user);
        Self::of_salted(mechanism, DEFAULT_ITERATIONS, &salt.as_ref()[..SALT_BYTES], secret)
    }

    fn of_salted(mechanism: ScramMechanism, iterations: NonZeroU32, salt: &[u8], salted: &[u8]) -> Self {
        let stored_key = hash(mechanism, mechanism.sign(salted, "Client Key").as_ref());
        let server_key = mechanism.sign(salted, "Server Key").as_ref().to_vec();
        Self { mechanism, iterations, salt: salt.to_vec(), stored_key, server_key }
    }

    /// Parses `<mechanism>$<iterations>:<salt>$<stored key>:<server key>`, which `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.splitn(5, ['$', ':']).collect();
        let [name, iterations, salt, stored_key, server_key] = parts[..] else { return None };
        let bytes = |text| BASE64_STANDARD.decode(text).ok();
        Some(Self {
            mechanism: ScramMechanism::from_name(name)?,
            iterations: iterations
                .parse()
                .ok()
                .filter(|count: &NonZeroU32| Self::ITERATIONS.contains(&count.get()))?,
            salt: bytes(salt)?,
            stored_key: bytes(stored_key)?,
            server_key: bytes(server_key)?,
        })
    }

    /// Returns the mechanism.
    pub fn mechanism(&self) -> ScramMechanism {
        self.mechanism
    }

    /// Returns the number of iterations of the key derivation.
    pub fn iterations(&self) -> i32 {
        self.iterations.get().cast_signed()
    }

    /// Returns whether this is the password. Blocks for some milliseconds.
    pub(crate) fn accepts(&self, password: &[u8]) -> bool {
        let salted = self.mechanism.salted_password(password, &self.salt, self.iterations);
        let given = Self::of_salted(self.mechanism, self.iterations, &self.salt, &salted);
        given.stored_key.ct_eq(&self.stored_key).into()
    }
}

impl fmt::Display for ScramCredential {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [salt, stored_key, server_key] =
            [&self.salt, &self.stored_key, &self.server_key].map(|bytes| BASE64_STANDARD.encode(bytes));
        write!(formatter, "{}${}:{salt}${stored_key}:{server_key}", self.mechanism.name(), self.iterations)
    }
}

fn hash(mechanism: ScramMechanism, bytes: &[u8]) -> Vec<u8> {
    digest::digest(mechanism.algorithms().1.digest_algorithm(), bytes).as_ref().to_vec()
}

/// The client's first message.
pub(crate) struct First {
    pub(crate) user: String,
    /// The user that the client wants to act as; empty for itself.
    pub(crate) acts_as: String,
    header: String,
    bare: String,
    nonce: String,
}

/// The server has sent its challenge.
pub(crate) struct Challenged {
    first: First,
    credential: ScramCredential,
    challenge: String,
    nonce: String,
}

impl First {
    pub(crate) fn parse(message: &[u8]) -> Option<Self> {
        let message = str::from_utf8(message).ok()?;
        // `y` means that the client supports channel binding, but assumes that the server does not.
        let (acts_as, bare) = message.strip_prefix(['n', 'y'])?.strip_prefix(',')?.split_once(',')?;
        let mut attributes = bare.split(',');
        let user = unescape(attributes.next()?.strip_prefix("n=")?)?;
        let nonce = attributes.next()?.strip_prefix("r=").filter(|nonce| !nonce.is_empty())?.to_owned();
        let acts_as = if acts_as.is_empty() { String::new() } else { unescape(acts_as.strip_prefix("a=")?)? };
        let header = message[..message.len() - bare.len()].to_owned();
        // Reject Kafka's delegation tokens, because their names could be mistaken for those of users.
        let is_token = attributes.any(|extension| extension == "tokenauth=true");
        (!is_token).then(|| Self { user, acts_as, header, bare: bare.to_owned(), nonce })
    }

    /// Returns the next state and the challenge. `random` must be unpredictable.
    pub(crate) fn challenge(self, credential: ScramCredential, random: &[u8]) -> (Challenged, Vec<u8>) {
        let nonce = format!("{}{}", self.nonce, BASE64_URL_SAFE_NO_PAD.encode(random));
        let challenge =
            format!("r={nonce},s={},i={}", BASE64_STANDARD.encode(&credential.salt), credential.iterations);
        let message = challenge.clone().into_bytes();
        (Challenged { first: self, credential, challenge, nonce }, message)
    }
}

impl Challenged {
    pub(crate) fn user(&self) -> &str {
        &self.first.user
    }

    /// Checks the client's proof in constant time, and returns the server's.
    pub(crate) fn verify(&self, message: &[u8]) -> Option<Vec<u8>> {
        let ScramCredential { mechanism, stored_key, server_key, .. } = &self.credential;
        let (last, proof) = str::from_utf8(message).ok()?.rsplit_once(",p=")?;
        let mut attributes = last.split(',');
        let header = BASE64_STANDARD.decode(attributes.next()?.strip_prefix("c=")?).ok()?;
        // Only compare the end, because librdkafka before 2.6.1 repeats its own nonce in front.
        let has_nonce = attributes.next()?.strip_prefix("r=")?.ends_with(&self.nonce);
        let transcript = format!("{},{},{last}", self.first.bare, self.challenge);
        let proof = BASE64_STANDARD.decode(proof).ok().filter(|proof| proof.len() == stored_key.len())?;
        let signature = mechanism.sign(stored_key, &transcript);
        let client_key: Vec<u8> =
            proof.iter().zip(signature.as_ref()).map(|(one, other)| one ^ other).collect();
        let is_proved: bool = hash(*mechanism, &client_key).ct_eq(stored_key).into();
        if !is_proved || !has_nonce || header != self.first.header.as_bytes() {
            return None;
        }
        let server_signature = BASE64_STANDARD.encode(mechanism.sign(server_key, &transcript));
        Some(format!("v={server_signature}").into_bytes())
    }
}

/// Decodes a name in a SASL message, where `=2C` is a comma and `=3D` an equals sign.
pub(crate) fn unescape(name: &str) -> Option<String> {
    let is_valid = name.split('=').skip(1).all(|rest| rest.starts_with("2C") || rest.starts_with("3D"));
    is_valid.then(|| name.replace("=2C", ",").replace("=3D", "="))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sasl::scram::Started;

    const MECHANISM: ScramMechanism = ScramMechanism::Sha512;

    /// Returns the state of the server, and the client's proof for it.
    fn prove(credential: ScramCredential, password: &str, random: &[u8]) -> (Challenged, Vec<u8>) {
        let (client, message) = Started::new(MECHANISM, "a=b,c", password, "nonce");
        let (server, challenge) = First::parse(&message).unwrap().challenge(credential, random);
        let (client, proof) = client.prove(&challenge).unwrap();
        if let Some(outcome) = server.verify(&proof) {
            client.verify(&outcome).unwrap();
        }
        (server, proof)
    }

    #[test]
    fn only_the_password_gives_a_proof_and_only_once() {
        let stored = ScramCredential::of_password(MECHANISM, "pencil", b"salt").to_string();
        let credential = ScramCredential::parse(&stored).unwrap();
        assert!(credential.accepts(b"pencil") && !credential.accepts(b"pen"));
        let (server, proof) = prove(credential.clone(), "pencil", b"one");
        assert!(server.verify(&proof).is_some());
        assert_eq!(server.user(), "a=b,c");
        let (server, wrong) = prove(credential, "pen", b"two");
        assert!(server.verify(&wrong).is_none());
        assert!(server.verify(&proof).is_none(), "replayed");
    }

    #[test]
    fn an_unknown_user_always_gets_the_same_salt() {
        let salt = |user| ScramCredential::decoy(MECHANISM, b"secret", user).salt;
        assert_eq!(salt("a"), salt("a"));
        assert_ne!(salt("a"), salt("b"));
    }

    #[test]
    fn malformed_first_messages_are_rejected() {
        for message in
            ["", "n,,", "p=tls-unique,,n=a,r=x", "n,,m=x,n=a,r=x", "n,,n=a=b,r=x", "n,,n=a,r=", "n,b,n=a,r=x"]
        {
            assert!(First::parse(message.as_bytes()).is_none(), "{message}");
        }
    }
}
