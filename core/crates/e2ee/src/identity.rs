//! A user's identity key, what it signs, and the codes that people compare or type.

use data_encoding::BASE32_NOPAD;

use crate::crypto::{Crypto, Key, Leaf};
use crate::envelope::{digest, hex};

/// The first byte of a device's certificate, and of the grant that stands in its place while it is being linked.
const CERTIFICATE: u8 = 1;
pub(crate) const GRANT: u8 = 2;
pub(crate) const CERTIFICATE_BYTES: usize = 1 + 32 + 32 + 64;
const CHECKSUM: usize = 3;

pub type DeviceId = [u8; 16];

/// What is signed, encrypted for or hashed, for one purpose and one user.
#[must_use]
pub fn statement(purpose: &str, user: &str, subject: &[u8]) -> Vec<u8> {
    [format!("tigerchat 1 {purpose}\n{user}\n").as_bytes(), subject].concat()
}

#[must_use]
pub fn device_id(signature_key: &Key) -> DeviceId {
    *digest(signature_key).first_chunk().expect("32 bytes")
}

fn identity_seed(crypto: &impl Crypto, secret: &Key) -> Key {
    crypto.derive(secret, "tigerchat 1 identity")
}

pub fn identity_key(crypto: &impl Crypto, secret: &Key) -> Key {
    crypto.signature_key(&identity_seed(crypto, secret))
}

/// A device's certificate, followed by its user's name.
#[derive(Clone, Copy, Debug)]
pub struct Credential<'a> {
    pub identity: &'a Key,
    pub key: &'a Key,
    signature: &'a [u8],
    pub user: &'a str,
}

impl<'a> Credential<'a> {
    pub fn issue(crypto: &impl Crypto, secret: &Key, user: &str, key: &Key) -> Vec<u8> {
        let signature = crypto.sign(&identity_seed(crypto, secret), &statement("device", user, key));
        [&[CERTIFICATE][..], &identity_key(crypto, secret), key, &signature, user.as_bytes()].concat()
    }

    /// It checks no signature.
    #[must_use]
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (identity, rest) = bytes.strip_prefix(&[CERTIFICATE])?.split_first_chunk()?;
        let (key, rest) = rest.split_first_chunk()?;
        let (signature, user) = rest.split_at_checked(64)?;
        Some(Self { identity, key, signature, user: str::from_utf8(user).ok()? })
    }

    pub(crate) fn of_leaf(leaf: &'a Leaf) -> Option<Self> {
        Self::parse(&leaf.credential).filter(|it| it.key[..] == leaf.signature_key)
    }

    pub fn is_valid(&self, crypto: &impl Crypto) -> bool {
        crypto.verify(self.identity, &statement("device", self.user, self.key), self.signature)
    }

    #[must_use]
    pub fn device(&self) -> String {
        hex(&device_id(self.key))
    }

    /// What a revocation of it names.
    pub(crate) fn subject(&self) -> String {
        hex(self.identity) + &self.device()
    }
}

pub fn revocation(crypto: &impl Crypto, secret: &Key, user: &str, device: &DeviceId) -> Vec<u8> {
    let signature = crypto.sign(&identity_seed(crypto, secret), &statement("revocation", user, device));
    [&identity_key(crypto, secret)[..], device, &signature].concat()
}

/// The [subject](Credential::subject) of a valid revocation.
pub(crate) fn revoked_by(crypto: &impl Crypto, user: &str, revocation: &[u8]) -> Option<String> {
    let (subject, signature) = revocation.split_at_checked(size_of::<Key>() + size_of::<DeviceId>())?;
    let (identity, device) = subject.split_first_chunk()?;
    crypto.verify(identity, &statement("revocation", user, device), signature).then(|| hex(subject))
}

/// Bytes in a form that a person can copy.
#[must_use]
pub fn to_code(purpose: &str, user: &str, bytes: &[u8]) -> String {
    let text = BASE32_NOPAD.encode(&[bytes, &digest(&statement(purpose, user, bytes))[..CHECKSUM]].concat());
    Vec::from_iter(text.as_bytes().chunks(4).map(String::from_utf8_lossy)).join("-")
}

/// It ignores case, and all but letters and digits.
#[must_use]
pub fn from_code<const N: usize>(purpose: &str, user: &str, code: &str) -> Option<[u8; N]> {
    let text = Vec::from_iter(
        code.bytes().filter(u8::is_ascii_alphanumeric).take(2 * N + 8).map(|it| it.to_ascii_uppercase()),
    );
    let decoded = BASE32_NOPAD.decode(&text).ok()?;
    let (bytes, checksum) = decoded.split_first_chunk()?;
    (digest(&statement(purpose, user, bytes))[..CHECKSUM] == *checksum).then_some(*bytes)
}

/// Sixty digits that two users compare. Each has their identity keys in hexadecimal, in order.
#[must_use]
pub fn safety_number(users: [(&str, &[String]); 2]) -> String {
    let [one, other] = users.map(|(user, identities)| {
        let sum = digest(&statement("safety number", user, identities.concat().as_bytes()));
        let group = |bytes: &[u8; 5]| {
            format!("{:05}", bytes.iter().fold(0, |sum, it| sum << 8 | u64::from(*it)) % 100_000)
        };
        Vec::from_iter(sum.as_chunks().0.iter().map(group)).join(" ")
    });
    if one < other { format!("{one} {other}") } else { format!("{other} {one}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_read_as_people_save_it_but_not_with_a_typo_or_for_another_user() {
        let code = to_code("recovery key", "ada", &[7; 32]);
        let saved = format!("\u{feff}\t{}\r\n", code.to_lowercase().replace('-', " "));
        assert_eq!(from_code("recovery key", "ada", &saved), Some([7; 32]));
        assert_eq!(from_code::<32>("recovery key", "bob", &code), None);
        assert_eq!(from_code::<32>("recovery key", "ada", &code.replacen('A', "B", 1)), None);
    }
}
