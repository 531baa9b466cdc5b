//! Proof that a peer belongs to the cluster: a token derived from the shared cluster secret.
//!
//! A client sends `janus-token: role:node_id:mac` with every call, where `mac` is
//! HMAC-SHA256(secret, cluster id, role, node id) in hexadecimal. The token proves that its bearer
//! knew the secret and names who it speaks for; without TLS, anyone who can read the traffic
//! can replay it until the secret is rotated.

use std::sync::{Arc, Mutex};

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use tonic::service::Interceptor;
use tonic::{Request, Status};
use util::locks;

pub use crate::secret::{Secret, SecretError, SecretHandle};

/// The gRPC header that carries the authentication token.
pub const TOKEN_HEADER: &str = "janus-token";
/// The SASL mechanism that carries the token to a broker's listener. Only brokers use it.
pub const SASL_MECHANISM: &str = "JANUS";

/// The kind of process that a token identifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Broker,
    Controller,
    /// A command line tool.
    Tool,
}

impl Role {
    fn as_str(self) -> &'static str {
        match self {
            Self::Broker => "broker",
            Self::Controller => "controller",
            Self::Tool => "tool",
        }
    }
}

/// The authenticated sender of a request. A [`AuthGuard`] with a secret adds it to the extensions of
/// every request that it accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    pub role: Role,
    /// The broker or controller id, or -1 for a tool.
    pub node_id: i32,
}

/// Whether a connection has made an authenticated call. A server keeps one `ConnectionAuth` per
/// connection, and passes it to the [`AuthGuard`] in the request extensions.
#[derive(Clone, Debug, Default)]
pub struct ConnectionAuth(Arc<Mutex<AuthState>>);

#[derive(Debug, Default)]
enum AuthState {
    #[default]
    No,
    WithoutSecret,
    With(SecretHandle),
}

impl ConnectionAuth {
    /// Whether the connection is authenticated. Becomes false when a rotation removes the cluster
    /// secret that the peer authenticated with.
    pub fn is_authenticated(&self) -> bool {
        match &*locks::lock(&self.0) {
            AuthState::No => false,
            AuthState::WithoutSecret => true,
            AuthState::With(proof) => !proof.is_rotated_out(),
        }
    }
}

/// The client side of authentication: adds the token to every gRPC request.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    signer: Option<(Secret, Arc<str>, Peer)>,
    pub(crate) tls: Option<tls::Connector>,
}

impl Credentials {
    /// Creates credentials without a token, for a cluster without a secret.
    pub fn none() -> Self {
        Self::default()
    }

    /// Creates credentials signed with `secret`, or [`Credentials::none`] if there is no secret.
    pub fn new(secret: Option<&Secret>, cluster_id: &str, role: Role, node_id: i32) -> Self {
        Self {
            signer: secret
                .map(|secret| (secret.clone(), cluster_id.into(), Peer { role, node_id })),
            tls: None,
        }
    }

    /// Makes connections to controllers use TLS, or plaintext if `tls` is `None`.
    pub fn with_tls(self, tls: Option<tls::Connector>) -> Self {
        Self { tls, ..self }
    }

    /// The token for the inter-broker listener. Without a cluster secret it is unsigned, and has
    /// only the role and node id.
    pub fn inter_broker_token(&self, role: Role, node_id: i32) -> String {
        self.token().unwrap_or_else(|| format!("{}:{node_id}:", role.as_str()))
    }

    fn token(&self) -> Option<String> {
        let (secret, cluster_id, peer) = self.signer.as_ref()?;
        let mac = hex::encode(mac(&secret.primary(), cluster_id, *peer).finalize().into_bytes());
        Some(format!("{}:{}:{mac}", peer.role.as_str(), peer.node_id))
    }
}

impl Interceptor for Credentials {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = self.token() {
            let token = token.parse().expect("letters, digits and colons are ASCII");
            request.metadata_mut().insert(TOKEN_HEADER, token);
        }
        Ok(request)
    }
}

/// The server side of authentication: accepts only cluster members. If no secret is configured, it
/// accepts all callers.
#[derive(Clone, Debug)]
pub struct AuthGuard {
    secret: Option<Secret>,
    cluster_id: Arc<str>,
    only: Option<Role>,
}

impl AuthGuard {
    pub fn new(secret: Option<Secret>, cluster_id: &str) -> Self {
        Self { secret, cluster_id: cluster_id.into(), only: None }
    }

    /// Restricts this guard to callers with `role`.
    pub fn restrict_to(mut self, role: Role) -> Self {
        self.only = Some(role);
        self
    }

    /// Verifies a broker's token, and returns the broker id and a handle to the secret that signed
    /// the token. If no secret is required, a token without a valid signature is accepted, with
    /// `None` as the handle.
    pub fn verify_broker(&self, token: &str) -> Option<(i32, Option<SecretHandle>)> {
        if let Some((peer, proof)) =
            self.secret.as_ref().and_then(|secret| self.verify_token(secret, token))
        {
            return (peer.role == Role::Broker).then_some((peer.node_id, Some(proof)));
        }
        let id = token.strip_prefix("broker:")?.split_once(':')?.0.parse().ok()?;
        self.secret.as_ref().is_none_or(|secret| !secret.is_required).then_some((id, None))
    }

    fn verify_token(&self, secret: &Secret, token: &str) -> Option<(Peer, SecretHandle)> {
        let mut parts = token.split(':');
        let (role, node_id, sent) =
            (parts.next()?, parts.next()?, hex::decode(parts.next()?).ok()?);
        let role = [Role::Broker, Role::Controller, Role::Tool]
            .into_iter()
            .find(|known| known.as_str() == role)?;
        let peer = Peer { role, node_id: node_id.parse().ok()? };
        let proof =
            secret.find(|key| mac(key, &self.cluster_id, peer).verify_slice(&sent).is_ok())?;
        parts.next().is_none().then_some((peer, proof))
    }
}

impl Interceptor for AuthGuard {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let admitted = self.authenticate(&mut request)?;
        if let Some(ConnectionAuth(given)) = request.extensions().get() {
            *locks::lock(given) = admitted;
        }
        Ok(request)
    }
}

impl AuthGuard {
    /// Authenticates a request. Rejects an invalid token, and adds the [`Peer`] of a valid token to
    /// the request's extensions.
    fn authenticate(&self, request: &mut Request<()>) -> Result<AuthState, Status> {
        let has_token = request.metadata().contains_key(TOKEN_HEADER);
        let Some(secret) = self.secret.as_ref().filter(|it| it.is_required || has_token) else {
            return Ok(AuthState::WithoutSecret);
        };
        let token = request.metadata().get(TOKEN_HEADER).ok_or_else(|| {
            Status::unauthenticated(
                "this cluster has a secret and the request carries no token; \
                 set janus.cluster.secret.file",
            )
        })?;
        let (peer, proof) =
            token.to_str().ok().and_then(|token| self.verify_token(secret, token)).ok_or_else(|| {
                Status::unauthenticated(format!(
                    "the token is not valid for cluster {}: it was made with a different secret or for a different \
                     cluster",
                    self.cluster_id
                ))
            })?;
        if self.only.is_some_and(|role| role != peer.role) {
            return Err(Status::permission_denied(format!(
                "a {} may not call this service",
                peer.role.as_str()
            )));
        }
        request.extensions_mut().insert(peer);
        Ok(AuthState::With(proof))
    }
}

fn mac(key: &[u8], cluster_id: &str, peer: Peer) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    // End each HMAC input with a zero byte, which none of them contains, so that different inputs
    // cannot concatenate to the same bytes.
    for part in ["janus", cluster_id, peer.role.as_str(), &peer.node_id.to_string()] {
        mac.update(part.as_bytes());
        mac.update(&[0]);
    }
    mac
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(text: &str) -> Secret {
        Secret::new(text.as_bytes()).unwrap()
    }

    fn call_through_guard(
        credentials: Credentials,
        guard: AuthGuard,
    ) -> Result<Option<Peer>, tonic::Code> {
        let request = credentials.clone().call(Request::new(())).unwrap();
        let request = guard.clone().call(request).map_err(|status| status.code())?;
        Ok(request.extensions().get::<Peer>().copied())
    }

    #[test]
    fn only_a_token_signed_with_the_secret_of_the_same_cluster_is_accepted() {
        let ours = secret("0123456789abcdef");
        let guard = AuthGuard::new(Some(ours.clone()), "cluster-a");
        let broker =
            |secret: &Secret, cluster| Credentials::new(Some(secret), cluster, Role::Broker, 7);
        let seven = Peer { role: Role::Broker, node_id: 7 };
        assert_eq!(call_through_guard(broker(&ours, "cluster-a"), guard.clone()), Ok(Some(seven)));

        let refused = Err(tonic::Code::Unauthenticated);
        assert_eq!(call_through_guard(broker(&ours, "cluster-b"), guard.clone()), refused);
        assert_eq!(
            call_through_guard(broker(&secret("fedcba9876543210"), "cluster-a"), guard.clone()),
            refused
        );
        assert_eq!(call_through_guard(Credentials::none(), guard.clone()), refused);
        let raft = guard.restrict_to(Role::Controller);
        assert_eq!(
            call_through_guard(broker(&ours, "cluster-a"), raft),
            Err(tonic::Code::PermissionDenied)
        );
        assert_eq!(
            call_through_guard(Credentials::none(), AuthGuard::new(None, "cluster-a")),
            Ok(None)
        );
    }

    #[test]
    fn a_token_is_the_same_in_every_release() {
        let ours = secret("0123456789abcdef");
        assert_eq!(
            Credentials::new(Some(&ours), "cluster", Role::Broker, 7).token().unwrap(),
            "broker:7:e5534d44099a578b0acb751d51f55e0fcd73a25e9c05bc2983ee698ecb159e50"
        );
    }

    #[test]
    fn a_token_cannot_be_altered() {
        let ours = secret("0123456789abcdef");
        let guard = AuthGuard::new(Some(ours.clone()), "cluster");
        let token = Credentials::new(Some(&ours), "cluster", Role::Broker, 7).token().unwrap();
        let token = token.as_str();
        assert!(guard.verify_token(&ours, token).is_some());
        assert!(guard.verify_token(&ours, &token.replace(":7:", ":8:")).is_none());
        assert!(guard.verify_token(&ours, &token.replace("broker", "controller")).is_none());
        assert!(guard.verify_token(&ours, &format!("{token}:")).is_none());
        assert!(guard.verify_token(&ours, &token[..token.len() - 1]).is_none());
        assert!(guard.verify_token(&ours, "").is_none());
    }

    #[test]
    fn both_secrets_are_accepted_during_a_rotation_and_the_old_one_is_then_retired() {
        let directory = tempfile::tempdir().unwrap();
        let [path, secondary] = ["secret", "secret.next"].map(|it| directory.path().join(it));
        let (old, new) = ("the old cluster secret", "the new cluster secret");
        std::fs::write(&path, old).unwrap();
        let rotating = Secret::read(&path).unwrap();
        let guard = AuthGuard::new(Some(rotating.clone()), "c");
        let token =
            |secret: &Secret| Credentials::new(Some(secret), "c", Role::Broker, 7).token().unwrap();
        let proof = |text| guard.verify_broker(&token(&secret(text))).and_then(|(_, proof)| proof);
        let connection = proof(old).unwrap();
        assert!(proof(new).is_none());
        std::fs::write(&path, "short").unwrap();
        assert!(rotating.reload(&path).is_err() && proof(old).is_some());
        for (first, second) in [(old, new), (new, old)] {
            std::fs::write(&path, first).unwrap();
            std::fs::write(&secondary, second).unwrap();
            assert!(rotating.reload(&path).unwrap());
            assert_eq!(token(&rotating), token(&secret(first)));
            assert!(proof(old).is_some() && proof(new).is_some() && !connection.is_rotated_out());
        }
        std::fs::remove_file(secondary).unwrap();
        assert!(rotating.reload(&path).unwrap());
        assert!(proof(old).is_none() && connection.is_rotated_out());
    }

    #[test]
    fn copies_of_a_text_secret_match_however_they_are_saved() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(file.path(), bytes).unwrap();
            Secret::read(file.path()).unwrap()
        };
        let admits = |server: &Secret, client: &Secret| {
            let client = Credentials::new(Some(client), "c", Role::Tool, -1);
            call_through_guard(client, AuthGuard::new(Some(server.clone()), "c")).is_ok()
        };
        for text in ["0123456789abcdef\n", "0123456789\nabcdef\n"] {
            let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
            let copies: [Vec<u8>; 6] = [
                text.into(),
                text.replace('\n', "\r\n").into(),
                format!("\u{feff}{}", text.trim()).into(),
                windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                windows.into(),
            ];
            for bytes in &copies {
                // A server of 0.5.0 signs with the exact bytes of its file, and accepts the text.
                let [exact, plain] =
                    [&bytes[..], text.as_bytes()].map(|it| Secret::new(it).unwrap());
                let upgraded = read(bytes);
                assert!(admits(&upgraded, &exact) && admits(&plain, &upgraded), "{bytes:?}");
                assert!(copies.iter().all(|other| admits(&upgraded, &read(other))), "{bytes:?}");
                assert!(!admits(&upgraded, &read("\u{feff}0123456789abcdeX".as_bytes())));
            }
        }
        // Binary, not ASCII, and too short without its byte order mark.
        let binary = b"\x01\x80 0123456789\rabcdef";
        let [foreign, short] =
            ["\u{feff}0123456789abcdeü", "\u{feff}0123456789abc"].map(str::as_bytes);
        for bytes in [binary, foreign, short] {
            let (secret, exact) = (read(bytes), Secret::new(bytes).unwrap());
            assert!(admits(&secret, &exact) && admits(&exact, &secret), "{bytes:?}");
        }
        assert!(!admits(&read(binary), &read(b"\x01\x80 0123456789\nabcdef")));
    }

    #[test]
    fn only_an_optional_secret_admits_peers_without_a_token() {
        let ours = secret("0123456789abcdef");
        assert!(AuthGuard::new(Some(ours.clone()), "c").verify_broker("broker:7:").is_none());
        let guard = AuthGuard::new(Some(ours.optional()), "c");
        assert!(matches!(guard.verify_broker("broker:7:"), Some((7, None))));
        assert_eq!(call_through_guard(Credentials::none(), guard), Ok(None));
    }

    #[test]
    fn a_short_secret_is_rejected() {
        assert!(Secret::new(b" 123456789012345 \n").is_none());
        assert!(Secret::new(b" 1234567890123456 \n").is_some());
    }
}
