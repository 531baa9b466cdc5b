//! What a server stores of a SCRAM password (RFC 5802, section 3).

use std::fmt;
use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256, Sha512};

use crate::NAME_BYTES_MAX;

const SALT_BYTES_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ScramMechanism {
    Sha256,
    Sha512,
}

impl ScramMechanism {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    /// The SCRAM mechanism's numeric code in the Kafka protocol.
    pub fn code(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.code() == code)
    }

    /// The length of a hash, in bytes.
    pub fn key_len(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }
}

impl fmt::Display for ScramMechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A user's stored SCRAM credential. Keep it secret: it allows offline password guessing, and
/// impersonating the server.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramCredential {
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
    pub iterations: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    #[error("the user name must have 1 to {NAME_BYTES_MAX} bytes")]
    UserName,
    #[error("the iteration count must be between 4096 and 16384")]
    Iterations,
    #[error("the salt must have 1 to {SALT_BYTES_MAX} bytes")]
    Salt,
    #[error("a key does not have the length of the mechanism's hash")]
    KeyLength,
    #[error("expected salt=BASE64,stored_key=BASE64,server_key=BASE64,iterations=NUMBER")]
    Malformed,
}

impl ScramCredential {
    /// The iteration counts that a new credential may have.
    pub const ITERATIONS: RangeInclusive<u32> = 4096..=16384;

    pub fn from_salted_password(
        mechanism: ScramMechanism,
        salted_password: &[u8],
        salt: Vec<u8>,
        iterations: u32,
    ) -> Self {
        let (stored_key, server_key) = match mechanism {
            ScramMechanism::Sha256 => derive_keys::<Sha256, Hmac<Sha256>>(salted_password),
            ScramMechanism::Sha512 => derive_keys::<Sha512, Hmac<Sha512>>(salted_password),
        };
        Self { salt, stored_key, server_key, iterations }
    }

    /// Checks a credential that is about to be stored.
    pub fn validate(&self, user: &str, mechanism: ScramMechanism) -> Result<(), CredentialError> {
        if !(1..=NAME_BYTES_MAX).contains(&user.len()) {
            Err(CredentialError::UserName)
        } else if !Self::ITERATIONS.contains(&self.iterations) {
            Err(CredentialError::Iterations)
        } else if !(1..=SALT_BYTES_MAX).contains(&self.salt.len()) {
            Err(CredentialError::Salt)
        } else if [self.stored_key.len(), self.server_key.len()] != [mechanism.key_len(); 2] {
            Err(CredentialError::KeyLength)
        } else {
            Ok(())
        }
    }

    /// Encodes the credential in the text format that Kafka stores in ZooKeeper.
    pub fn encode(&self) -> String {
        let [salt, stored, server] =
            [&self.salt, &self.stored_key, &self.server_key].map(|it| STANDARD.encode(it));
        format!(
            "salt={salt},stored_key={stored},server_key={server},iterations={}",
            self.iterations
        )
    }

    pub fn decode(text: &str) -> Result<Self, CredentialError> {
        let field = |name: &str| {
            text.split(',').find_map(|it| it.trim().strip_prefix(name)?.strip_prefix('='))
        };
        let bytes = |name| {
            field(name).and_then(|it| STANDARD.decode(it).ok()).ok_or(CredentialError::Malformed)
        };
        Ok(Self {
            salt: bytes("salt")?,
            stored_key: bytes("stored_key")?,
            server_key: bytes("server_key")?,
            iterations: field("iterations")
                .and_then(|it| it.parse().ok())
                .ok_or(CredentialError::Malformed)?,
        })
    }
}

/// Derives SCRAM's `StoredKey` and `ServerKey` from the salted password.
fn derive_keys<H: Digest, M: Mac + KeyInit>(salted_password: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let sign = |message: &str| {
        let mac = M::new_from_slice(salted_password).expect("HMAC accepts any key length");
        mac.chain_update(message).finalize().into_bytes()
    };
    (H::digest(sign("Client Key")).to_vec(), sign("Server Key").to_vec())
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ScramCredential([hidden])")
    }
}
