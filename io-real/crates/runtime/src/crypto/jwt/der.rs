//! Public keys in DER, and the text around it.

use data_encoding::{BASE64, BASE64_NOPAD};
use jsonwebtoken::{Algorithm, DecodingKey};
use rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

const INTEGER: u8 = 2;
const BIT_STRING: u8 = 3;
const OCTET_STRING: u8 = 4;
const SEQUENCE: u8 = 0x30;
/// The shortest RSA modulus, in bytes.
const MODULUS_MIN: usize = 2048 / 8;

/// The `AlgorithmIdentifier` of an algorithm's keys (RFC 8410, RFC 5480, RFC 3279).
fn identifier(algorithm: Algorithm) -> &'static [u8] {
    match algorithm {
        Algorithm::EdDSA => b"\x30\x05\x06\x03\x2b\x65\x70",
        Algorithm::ES256 => {
            b"\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07"
        }
        Algorithm::ES384 => b"\x30\x10\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x05\x2b\x81\x04\x00\x22",
        _ => b"\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00",
    }
}

fn tagged(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length = parts.iter().map(|part| part.len()).sum::<usize>();
    let digits = &length.to_be_bytes()[length.max(1).leading_zeros() as usize / 8..];
    let head = [tag, 0x80 | digits.len() as u8];
    [&[&head[..1 + usize::from(length >= 0x80)], digits], parts].concat().concat()
}

/// The content of the first value, and what follows it.
fn split(tag: u8, der: &[u8]) -> Option<(&[u8], &[u8])> {
    match der.strip_prefix(&[tag])? {
        [length @ ..=0x7f, rest @ ..] | [0x81, length, rest @ ..] => rest.split_at_checked((*length).into()),
        [0x82, high, low, rest @ ..] => rest.split_at_checked(u16::from_be_bytes([*high, *low]).into()),
        _ => None,
    }
}

fn only(tag: u8, der: &[u8]) -> Option<&[u8]> {
    split(tag, der).filter(|(_, rest)| rest.is_empty()).map(|(content, _)| content)
}

/// Whether a file is binary DER. Each key has the tag of an integer or an object id, which no text has.
pub(super) fn is_binary(bytes: &[u8]) -> bool {
    only(SEQUENCE, bytes).is_some_and(|content| content.iter().any(|byte| (2..=6).contains(byte)))
}

/// Base64 in either alphabet, with or without padding and blanks.
pub(super) fn from_base64(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    let digits = text.chars().filter(|it| !it.is_whitespace() && *it != '=').map(|it| match it {
        '-' => '+',
        '_' => '/',
        other => other,
    });
    BASE64_NOPAD.decode(Zeroizing::new(digits.collect::<String>()).as_bytes()).ok().map(Zeroizing::new)
}

/// The contents of the PEM sections whose label ends with `label`. A web form may have joined their lines.
pub(super) fn sections<'a>(text: &'a str, label: &'a str) -> impl Iterator<Item = &'a str> {
    text.split("-----BEGIN").skip(1).filter_map(move |section| {
        let (found, rest) = section.split_once("-----")?;
        let (content, _) = rest.split_once("-----END")?;
        found.ends_with(label).then_some(content)
    })
}

/// The key in a `SubjectPublicKeyInfo`, a PKCS #1 public key, or a certificate, which is not validated.
pub(super) fn public_key(der: &[u8], algorithm: Algorithm) -> Option<DecodingKey> {
    let mut parsed = rustls::RootCertStore::empty();
    let info = match parsed.add(CertificateDer::from(der)) {
        Ok(()) => &parsed.roots.first()?.subject_public_key_info,
        Err(_) => only(SEQUENCE, der)?,
    };
    match info.strip_prefix(identifier(algorithm)) {
        Some(bits) => bare_key(only(BIT_STRING, bits)?.strip_prefix(&[0])?, algorithm),
        None => bare_key(der, algorithm).filter(|_| super::provider::rsa(algorithm).is_some()),
    }
}

/// A point of the algorithm's curve, or a PKCS #1 public key.
pub(super) fn bare_key(key: &[u8], algorithm: Algorithm) -> Option<DecodingKey> {
    match algorithm {
        Algorithm::HS256 => None,
        Algorithm::EdDSA => (key.len() == 32).then(|| DecodingKey::from_ed_der(key)),
        Algorithm::ES256 => (key.len() == 65).then(|| DecodingKey::from_ec_der(key)),
        Algorithm::ES384 => (key.len() == 97).then(|| DecodingKey::from_ec_der(key)),
        _ => {
            let (modulus, exponent) = split(INTEGER, only(SEQUENCE, key)?)?;
            only(INTEGER, exponent)?;
            (modulus.len() >= MODULUS_MIN).then(|| DecodingKey::from_rsa_der(key))
        }
    }
}

/// A PKCS #1 public key. Some issuers publish numbers with leading zeros.
pub(super) fn rsa_key(modulus: &[u8], exponent: &[u8]) -> Vec<u8> {
    let integer = |number: &[u8]| {
        let number = &number[number.iter().take_while(|byte| **byte == 0).count()..];
        tagged(INTEGER, &[&[0][..usize::from(number.first() >= Some(&0x80))], number])
    };
    tagged(SEQUENCE, &[&integer(modulus), &integer(exponent)])
}

/// PKCS #8 is a version, the algorithm and the SEC 1 key (RFC 5915).
pub(super) fn pkcs8_of_sec1(key: &[u8], algorithm: Algorithm) -> Zeroizing<Vec<u8>> {
    let wrapped = Zeroizing::new(tagged(OCTET_STRING, &[key]));
    Zeroizing::new(tagged(SEQUENCE, &[&[INTEGER, 1, 0], identifier(algorithm), &wrapped]))
}

/// The inverse of [`public_key`], as PEM.
pub(super) fn public_pem(key: &[u8], algorithm: Algorithm) -> String {
    pem("PUBLIC KEY", &tagged(SEQUENCE, &[identifier(algorithm), &tagged(BIT_STRING, &[&[0], key])]))
}

pub fn pem(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(48).map(|line| BASE64.encode(line) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}
