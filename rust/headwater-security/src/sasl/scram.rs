//! The client's side of SCRAM (RFC 5802, RFC 7677). As in Kafka, there is no channel binding and no SASLprep.
//!
//! ```text
//!  Started ── the server's salt and nonce / our proof ──► Proved ── the server's signature ──► done
//! ```

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use headwater_error::{Explain, Explanation};
use ring::{digest, hmac, pbkdf2};

/// Fewer iterations would make the password easy to guess from the proof. Kafka allows at most 16,384.
const ITERATIONS: RangeInclusive<u32> = 4096..=1_000_000;

/// The hash function of SCRAM, with Kafka's code (KIP-554).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum ScramMechanism {
    /// `SCRAM-SHA-256`.
    Sha256 = 1,
    /// `SCRAM-SHA-512`.
    Sha512 = 2,
}

impl ScramMechanism {
    /// All mechanisms.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Returns the mechanism with Kafka's `code`.
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| *mechanism as i8 == code)
    }

    /// Returns the mechanism with this name in `sasl.mechanism`.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// Returns the name in `sasl.mechanism`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// Derives the `SaltedPassword` of RFC 5802. Blocks for some milliseconds.
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
        let (derivation, mac) = self.algorithms();
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        pbkdf2::derive(derivation, iterations, salt, password, &mut salted);
        salted
    }

    pub(crate) fn sign(self, key: &[u8], text: &str) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(self.algorithms().1, key), text.as_bytes())
    }

    pub(crate) fn algorithms(self) -> (pbkdf2::Algorithm, hmac::Algorithm) {
        match self {
            Self::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
            Self::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512),
        }
    }
}

/// The client has sent its first message.
pub(crate) struct Started {
    hash: ScramMechanism,
    password: String,
    nonce: String,
    first_bare: String,
}

/// The client has sent its proof.
pub(crate) struct Proved {
    server_key: hmac::Key,
    transcript: String,
}

impl Started {
    /// Returns the state and the first message. `nonce` must be unpredictable and have no comma.
    pub(crate) fn new(hash: ScramMechanism, username: &str, password: &str, nonce: &str) -> (Self, Vec<u8>) {
        let first_bare = format!("n={},r={nonce}", username.replace('=', "=3D").replace(',', "=2C"));
        let message = format!("n,,{first_bare}").into_bytes();
        (Self { hash, password: password.to_owned(), nonce: nonce.to_owned(), first_bare }, message)
    }

    /// Answers the server's first message. Derives a key, which takes milliseconds.
    pub(crate) fn prove(self, challenge: &[u8]) -> Result<(Proved, Vec<u8>), String> {
        let invalid = || "its SCRAM challenge is invalid".to_owned();
        let challenge = str::from_utf8(challenge).map_err(|_| invalid())?;
        let mut attributes = challenge.split(',');
        let mut next =
            |name| attributes.next().and_then(|found| found.strip_prefix(name)).ok_or_else(invalid);
        let nonce = next("r=")?;
        let salt = next("s=")?;
        let iterations = next("i=")?;
        if !nonce.starts_with(&self.nonce) {
            return Err("its SCRAM challenge belongs to another login".into());
        }
        let salt = BASE64_STANDARD.decode(salt).map_err(|_| invalid())?;
        let iterations: NonZeroU32 = iterations.parse().map_err(|_| invalid())?;
        if !ITERATIONS.contains(&iterations.get()) {
            return Err(format!("it asks for {iterations} SCRAM iterations, expected {ITERATIONS:?}"));
        }

        let (_, mac) = self.hash.algorithms();
        let salted = self.hash.salted_password(self.password.as_bytes(), &salt, iterations);
        let sign = |key: &[u8], text: &str| self.hash.sign(key, text);
        let client_key = sign(&salted, "Client Key");
        let stored_key = digest::digest(mac.digest_algorithm(), client_key.as_ref());
        let server_key = hmac::Key::new(mac, sign(&salted, "Server Key").as_ref());

        // `biws` is `n,,` in base64.
        let last = format!("c=biws,r={nonce}");
        let transcript = format!("{},{challenge},{last}", self.first_bare);
        let signature = sign(stored_key.as_ref(), &transcript);
        let proof: Vec<u8> = client_key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        let message = format!("{last},p={}", BASE64_STANDARD.encode(proof));
        Ok((Proved { server_key, transcript }, message.into_bytes()))
    }
}

impl Proved {
    /// Checks, in constant time, that the server knows the password too.
    pub(crate) fn verify(self, outcome: &[u8]) -> Result<(), Explanation> {
        let first = outcome.split(|byte| *byte == b',').next().unwrap_or_default();
        if let Some(error) = first.strip_prefix(b"e=") {
            return Err(format!("it rejected the login ({})", error.escape_ascii())
                .with_hint("check the user name and password"));
        }
        let signature = first.strip_prefix(b"v=").and_then(|text| BASE64_STANDARD.decode(text).ok());
        hmac::verify(&self.server_key, self.transcript.as_bytes(), &signature.unwrap_or_default())
            .map_err(|_| "it could not prove that it knows the password, so it may be an impostor".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // The example of RFC 7677, section 3.
    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

    fn prove(nonce: &str, iterations: &str) -> Result<(Proved, Vec<u8>), String> {
        let (started, first) = Started::new(ScramMechanism::Sha256, "user", "pencil", &NONCE[..20]);
        assert_eq!(first, b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        started.prove(format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i={iterations}").as_bytes())
    }

    #[test]
    fn the_example_of_the_rfc() {
        let (proved, message) = prove(NONCE, "4096").unwrap();
        let proof = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        assert_eq!(message, format!("c=biws,r={NONCE},p={proof}").as_bytes());
        proved.verify(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=").unwrap();
    }

    #[test]
    fn a_server_without_the_password_is_rejected() {
        for outcome in ["", "v=", "v=7rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=", "e=invalid-proof"] {
            assert!(prove(NONCE, "4096").unwrap().0.verify(outcome.as_bytes()).is_err(), "{outcome}");
        }
    }

    #[test]
    fn weak_costly_and_replayed_challenges_get_no_proof() {
        for (nonce, iterations) in [(NONCE, "4095"), (NONCE, "0"), (NONCE, "4000000000"), ("other", "4096")] {
            assert!(prove(nonce, iterations).is_err(), "{nonce} {iterations}");
        }
    }

    #[test]
    fn user_names_are_escaped() {
        assert_eq!(Started::new(ScramMechanism::Sha512, "a=b,c", "", "x").1, b"n,,n=a=3Db=2Cc,r=x");
    }
}
