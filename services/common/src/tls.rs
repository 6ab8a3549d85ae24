//! The TLS settings of a service's outbound connections.

use std::path::Path;

pub use rustls::ClientConfig;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::{Code, Result, text};

/// It trusts the authorities in `ca_file`, or else the system's if it is needed at all.
pub fn client_config(ca_file: Option<&Path>, is_needed: bool) -> Result<ClientConfig> {
    let roots = match ca_file {
        Some(path) => read_authorities(path)?,
        None if is_needed => system_authorities(),
        None => RootCertStore::empty(),
    };
    #[allow(deprecated, reason = "ring lacks post-quantum key exchange, but needs only a C compiler")]
    let builder = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let builder = builder.with_safe_default_protocol_versions().expect("ring supports them");
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

fn read_authorities(path: &Path) -> Result<RootCertStore> {
    let (text, mut roots) = (text::read(path, Code::CertificateInvalid)?, RootCertStore::empty());
    let is_valid =
        CertificateDer::pem_slice_iter(text.as_bytes()).all(|it| it.is_ok_and(|it| roots.add(it).is_ok()));
    if !is_valid || roots.is_empty() {
        return Err(Code::CertificateInvalid.error("expected certificates in PEM").at(path.display()));
    }
    Ok(roots)
}

fn system_authorities() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    }
    roots
}
