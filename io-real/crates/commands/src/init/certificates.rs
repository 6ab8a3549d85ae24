//! The certificates that a new cluster starts with: a private authority in the operator's folder, and one certificate for
//! each edge. A client that trusts the authority can then use any edge.

use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use tigerchat_core::order;
use tigerchat_core::types::ClusterId;
use tigerchat_runtime::crypto::{entropy, keys};
use tigerchat_runtime::net::endpoint::Endpoint;
use zeroize::Zeroizing;

use super::InitError;

pub(crate) const AUTHORITY: &str = "ca.pem";
pub(crate) const AUTHORITY_KEY: &str = "ca.key";
pub(crate) const CERTIFICATE: &str = "tls.pem";
pub(crate) const KEY: &str = "tls.key";

const DAY: Duration = Duration::from_secs(86_400);
const AUTHORITY_DAYS: u32 = 3_650;
/// Apple's clients refuse more than 825 days, also under a private authority.
pub(crate) const EDGE_DAYS: u32 = 820;

#[derive(Debug)]
pub(crate) struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    pub(crate) fn name(cluster: ClusterId) -> String {
        format!("TigerChat {cluster}")
    }

    /// The authority in `folder`, which is created if there is none.
    pub(crate) fn open(folder: &Path, cluster: ClusterId) -> Result<Self, InitError> {
        let mut params = params(&Self::name(cluster), Vec::new(), AUTHORITY_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key_file = folder.join(AUTHORITY_KEY);
        let key = if key_file.exists() || folder.join(AUTHORITY).exists() {
            KeyPair::from_pem(&Zeroizing::new(keys::read_secret(&key_file, "init")?))?
        } else {
            let key = new_key()?;
            write(&key_file, key.serialize_pem())?;
            write(&folder.join(AUTHORITY), params.self_signed(&key)?.pem())?;
            key
        };
        Ok(Self(Issuer::new(params, key)))
    }

    /// Writes a key and a certificate for the host of `address` into `folder`.
    pub(crate) fn issue(&self, folder: &Path, address: &Endpoint) -> Result<(), InitError> {
        let key = new_key()?;
        write(&folder.join(KEY), key.serialize_pem())?;
        write(&folder.join(CERTIFICATE), self.sign(&key, address)?)
    }

    /// A certificate for the host of `address`, in PEM.
    pub(crate) fn sign(&self, key: &KeyPair, address: &Endpoint) -> Result<String, InitError> {
        let host = match address {
            Endpoint::Socket(socket) => socket.ip().to_string(),
            Endpoint::Name { host, .. } => host.clone(),
        };
        let mut names = vec![host];
        if address.is_loopback() {
            names.extend(["localhost", "127.0.0.1", "::1"].map(String::from));
            order::sort(&mut names);
            names.dedup();
        }
        let mut params = params("TigerChat edge", names, EDGE_DAYS)?;
        // The default follows from the key, which a renewal keeps. Firefox refuses a number that is used twice.
        params.serial_number = Some(entropy::<16>().to_vec().into());
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        Ok(params.signed_by(key, &self.0)?.pem())
    }
}

/// A key on P-256. The library's default, P-384, adds about a millisecond of CPU time to each handshake.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn params(common_name: &str, hosts: Vec<String>, days: u32) -> Result<CertificateParams, rcgen::Error> {
    let (mut params, now) = (CertificateParams::new(hosts)?, SystemTime::now());
    params.distinguished_name.push(DnType::CommonName, common_name);
    // A day early, for clients whose clock is behind.
    (params.not_before, params.not_after) = ((now - DAY).into(), (now + DAY * days).into());
    Ok(params)
}

fn write(path: &Path, pem: String) -> Result<(), InitError> {
    keys::write_secret(path, &Zeroizing::new(pem)).map_err(InitError::Secret)
}
