//! Mutual TLS 1.3 with pinned Ed25519 keys.
//!
//! A node's certificate is self-signed and derived from its key at start. A peer is trusted because its public key is in
//! the configuration and it signs the handshake with that key; issuers and dates play no part. The certificate names the
//! cluster, so that a node of another cluster can be told from a node with an unknown key.
//!
//! A client names the generation of its directory. A node from before a recovery or promotion may have removed the very
//! nodes that continue the cluster, so it refuses those without saying that their keys are withdrawn.

use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, ring, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ParsedCertificate, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, ClientConnection, Connection, DigitallySignedStruct,
    DistinguishedName, Error, PeerIncompatible, ServerConfig, ServerConnection, SignatureScheme,
};
use tigerchat_core::directory::Directory;
use tigerchat_core::link::{Grant, Peer, Rejection};
use tigerchat_core::order;
use tigerchat_core::types::ClusterId;
use tigerchat_core::wire::receipt::ReceiptKey;

use super::error::LinkError;
use crate::crypto::signing::{PublicKey, Signer};

/// The DER encoding of an Ed25519 SubjectPublicKeyInfo, up to the key (RFC 8410).
const ED25519_SPKI: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

/// The start of the ALPN name that has the client's generation. No server selects it, and older ones ignore it.
const GENERATION: &str = "tigerchat-generation/";

/// A node that the configuration lists.
#[derive(Clone, Debug)]
pub struct TrustedNode {
    pub name: String,
    /// More than one while its key is being rotated.
    pub keys: Vec<PublicKey>,
    pub grant: Grant,
}

/// This node's identity, and the nodes that it trusts. A reload replaces it as a whole.
#[derive(Debug)]
pub struct Credentials {
    pub cluster: ClusterId,
    pub name: String,
    pub signer: Signer,
    pub wants_signatures: bool,
    nodes: Vec<TrustedNode>,
    /// The keys whose holders are told that they will never be accepted again.
    withdrawn: Vec<[u8; 32]>,
    /// The directory that has withdrawn them. Only its generation is kept current.
    directory: Arc<Directory>,
    certificate: Arc<CertifiedKey>,
    provider: Arc<CryptoProvider>,
}

impl ReceiptKey for Credentials {
    fn public_key(&self) -> [u8; 32] {
        self.signer.public().to_bytes()
    }

    fn sign(&self, message: &[u8]) -> [u8; 64] {
        tigerchat_core::link::Signer::sign(&self.signer, message)
    }
}

impl Credentials {
    pub fn new(
        cluster: ClusterId,
        name: String,
        signer: Signer,
        nodes: Vec<TrustedNode>,
        wants_signatures: bool,
    ) -> Self {
        let pkcs8 = signer.to_pkcs8();
        let key = PrivatePkcs8KeyDer::from(pkcs8.as_slice());
        let pair = rcgen::KeyPair::from_pkcs8_der_and_sign_algo(&key, &rcgen::PKCS_ED25519);
        let params = rcgen::CertificateParams::new([certificate_name(cluster)]);
        let certificate =
            pair.and_then(|pair| params?.self_signed(&pair)).expect("any seed is an Ed25519 key");
        let key = ring::sign::any_eddsa_type(&key).expect("any seed is an Ed25519 key");
        let certificate = Arc::new(CertifiedKey::new(vec![certificate.into()], key));
        #[allow(deprecated, reason = "ring lacks post-quantum key exchange, but needs only a C compiler")]
        let mut provider = ring::default_provider();
        // The fastest suite where the processor has AES instructions, and as strong as the 128-bit keys around it.
        order::sort_by_key(&mut provider.cipher_suites, |suite| {
            *suite != ring::cipher_suite::TLS13_AES_128_GCM_SHA256
        });
        // The same strength again. With P-384, each control connection would stall the event loop for milliseconds.
        order::sort_by_key(&mut provider.kx_groups, |group| group.name() != rustls::NamedGroup::X25519);
        Self {
            cluster,
            name,
            signer,
            wants_signatures,
            nodes,
            withdrawn: Vec::new(),
            directory: Arc::default(),
            certificate,
            provider: Arc::new(provider),
        }
    }

    /// The same identity with other trusted nodes.
    pub fn with_nodes(&self, nodes: Vec<TrustedNode>) -> Self {
        Self::new(self.cluster, self.name.clone(), self.signer.clone(), nodes, self.wants_signatures)
            .with_withdrawn(&self.withdrawn)
            .with_directory(&self.directory)
    }

    pub fn with_withdrawn(self, keys: &[[u8; 32]]) -> Self {
        Self { withdrawn: keys.into(), ..self }
    }

    pub fn with_directory(self, directory: &Arc<Directory>) -> Self {
        Self { directory: Arc::clone(directory), ..self }
    }

    /// The generation of the directory, which each of its recoveries raises.
    pub fn generation(&self) -> u64 {
        self.directory.position().0
    }

    /// Whether a directory of this generation would replace ours.
    fn yields_to(&self, generation: u64) -> bool {
        generation > self.generation() && !self.directory.has_given_up(generation)
    }

    /// The node that holds `key`, if it is trusted.
    pub fn peer(&self, key: &PublicKey) -> Option<Peer> {
        let node = self.nodes.iter().find(|node| node.keys.contains(key))?;
        Some(Peer { name: node.name.clone(), key: key.to_bytes(), grant: node.grant.clone() })
    }
}

fn certificate_name(cluster: ClusterId) -> String {
    format!("{cluster}.tigerchat.invalid")
}

/// The certificate check of one connection. It remembers the key that the peer presented.
#[derive(Debug)]
pub(crate) struct PinnedKeys {
    credentials: Arc<Credentials>,
    presented: OnceLock<PublicKey>,
    /// The generation that a client has named. It is not authentic, and only chooses between two refusals.
    generation: OnceLock<u64>,
}

/// Starts the side of a handshake that connects, or the side that accepts. Sessions are never resumed, so every connection
/// is checked against the current configuration.
pub(crate) fn handshake(credentials: &Arc<Credentials>, connects: bool) -> (Connection, Arc<PinnedKeys>) {
    let pinned = Arc::new(PinnedKeys {
        credentials: Arc::clone(credentials),
        presented: OnceLock::new(),
        generation: OnceLock::new(),
    });
    let (provider, versions) = (Arc::clone(&credentials.provider), [&rustls::version::TLS13]);
    let connection = if connects {
        ClientConfig::builder_with_provider(provider).with_protocol_versions(&versions).and_then(|builder| {
            let builder = builder.dangerous().with_custom_certificate_verifier(pinned.clone());
            let certificate = Arc::new(SingleCertAndKey::from(Arc::clone(&credentials.certificate)));
            let mut config = builder.with_client_cert_resolver(certificate);
            if let generation @ 1.. = credentials.generation() {
                config.alpn_protocols.push(format!("{GENERATION}{generation}").into_bytes());
            }
            (config.resumption, config.enable_sni) = (rustls::client::Resumption::disabled(), false);
            ClientConnection::new(Arc::new(config), pinned.cluster_name()).map(Connection::from)
        })
    } else {
        ServerConfig::builder_with_provider(provider).with_protocol_versions(&versions).and_then(|builder| {
            let mut config =
                builder.with_client_cert_verifier(pinned.clone()).with_cert_resolver(pinned.clone());
            (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
            ServerConnection::new(Arc::new(config)).map(Connection::from)
        })
    };
    (connection.expect("ring supports TLS 1.3"), pinned)
}

impl PinnedKeys {
    /// The key in the peer's certificate. It is authentic only after the handshake has completed.
    pub(crate) fn presented(&self) -> Option<PublicKey> {
        self.presented.get().copied()
    }

    /// Names the cause of a TLS failure. The certificate errors of [`Self::check`] reach the peer as different alerts.
    /// Anyone can send an alert before the peer `is_authenticated`.
    pub(crate) fn explain(&self, error: Error, is_authenticated: bool) -> LinkError {
        match (error, self.presented()) {
            (
                Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Revoked),
                Some(key),
            ) => LinkError::UnknownKey(Box::new(key)),
            (Error::AlertReceived(AlertDescription::CertificateRevoked), _) if is_authenticated => {
                LinkError::Withdrawn
            }
            (Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::CertificateRevoked), _) => {
                LinkError::Distrusted
            }
            (
                Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)
                | Error::AlertReceived(AlertDescription::AccessDenied),
                _,
            ) => Rejection::OtherCluster.into(),
            (error, _) => LinkError::Tls(error),
        }
    }

    fn cluster_name(&self) -> ServerName<'static> {
        certificate_name(self.credentials.cluster).try_into().expect("hexadecimal digits are a DNS label")
    }

    fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let certificate = ParsedCertificate::try_from(certificate)?;
        let info = certificate.subject_public_key_info();
        let key =
            info.strip_prefix(&ED25519_SPKI).and_then(|key| PublicKey::from_bytes(key.try_into().ok()?));
        let key = *key.map(|key| self.presented.get_or_init(|| key)).ok_or(CertificateError::BadEncoding)?;
        if rustls::client::verify_server_name(&certificate, &self.cluster_name()).is_err() {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }

        let is_outdated = self.generation.get().is_some_and(|it| self.credentials.yields_to(*it));
        match self.credentials.peer(&key) {
            Some(_) => Ok(()),
            None if !is_outdated && self.credentials.withdrawn.contains(&key.to_bytes()) => {
                Err(CertificateError::Revoked.into())
            }
            None => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    fn check_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.credentials.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }
}

/// The methods that rustls's client and server verifiers have in common.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.check_signature(message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }
    };
}

impl ServerCertVerifier for PinnedKeys {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(certificate).map(|()| ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ResolvesServerCert for PinnedKeys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let parse = |name| str::from_utf8(name).ok()?.strip_prefix(GENERATION)?.parse().ok();
        if let Some(generation) = hello.alpn().into_iter().flatten().find_map(parse) {
            self.generation.get_or_init(|| generation);
        }
        Some(Arc::clone(&self.credentials.certificate))
    }
}

impl ClientCertVerifier for PinnedKeys {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(certificate).map(|()| ClientCertVerified::assertion())
    }

    handshake_signatures!();
}

#[cfg(test)]
impl Credentials {
    /// Presents the certificate of `other` without holding its private key.
    pub(crate) fn with_certificate_of(self, other: &Self) -> Self {
        let certificate =
            CertifiedKey::new(other.certificate.cert.clone(), Arc::clone(&self.certificate.key));
        Self { certificate: Arc::new(certificate), ..self }
    }
}
