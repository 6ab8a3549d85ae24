//! The formats around MLS messages.

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

use crate::crypto::Key;

pub const MESSAGE: u64 = 1;
pub const ERASURE: u64 = 2;
pub const EDIT: u64 = 3;
pub const MEMBER: u64 = 5;
pub const SETTINGS: u64 = 6;
pub const HANDSHAKE: u64 = 7;

/// The first byte of a handshake's data.
pub const PART: u8 = 1;
pub const COMMIT: u8 = 2;
pub const JOIN: u8 = 3;
pub const REVOKE: u8 = 4;
pub const ASK: u8 = 5;
pub const ANSWER: u8 = 6;

pub const PART_BYTES: usize = 12_000;
/// The type, the basis and the number of parts.
const COMMIT_HEAD: usize = 1 + 8 + 1;

#[must_use]
pub fn digest(bytes: &[u8]) -> Key {
    Sha256::digest(bytes).into()
}

#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}

/// The `key` of an entry that was sent with this `idempotency_key`.
#[must_use]
pub fn entry_key(idempotency_key: &str) -> String {
    format!("ffff{}", hex(&digest(idempotency_key.as_bytes())[2..16]))
}

/// The beginning of the id of each group of a room. The basis of the group's creation follows.
#[must_use]
pub fn group_prefix(room: &str, epoch: u64) -> String {
    format!("tigerchat 1 {room} {epoch} ")
}

/// The authenticated data of an entry's MLS message.
#[must_use]
pub fn binding(kind: u64, parent: u64, basis: u64, key: &str) -> Vec<u8> {
    format!("{kind} {parent} {basis} {key}").into_bytes()
}

/// What the handshakes of one commit carry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Payload {
    /// The digest of the new epoch's authenticator.
    pub check: Vec<u8>,
    /// The cluster's id at the creation of the group.
    pub cluster: Vec<u8>,
    /// Empty for a new group.
    pub commit: Vec<u8>,
    pub welcome: Vec<u8>,
}

impl Payload {
    /// The data of its handshakes. The last is the fence. `None` if that cannot list the others.
    #[must_use]
    pub fn split(&self, basis: u64, most: usize) -> Option<Vec<Vec<u8>>> {
        let mut bytes = Vec::new();
        for field in [&self.check, &self.cluster, &self.commit, &self.welcome] {
            bytes.extend(u32::try_from(field.len()).ok()?.to_be_bytes());
            bytes.extend(field);
        }
        let (mut rest, mut parts, mut last) =
            (&bytes[..], Vec::new(), [&[COMMIT][..], &basis.to_be_bytes(), &[0]].concat());
        while rest.len() > most.checked_sub(last.len())? {
            let part = [&[PART], rest.split_off(..rest.len().min(most - 1))?].concat();
            last[COMMIT_HEAD - 1] = last[COMMIT_HEAD - 1].checked_add(1)?;
            last.extend(digest(&part));
            parts.push(part);
        }
        last.extend(rest);
        parts.push(last);
        Some(parts)
    }

    /// Reads a fence whose entry has this basis. `part` finds a part's data by its digest.
    pub fn assemble(data: &[u8], basis: u64, part: &dyn Fn(&[u8]) -> Option<Vec<u8>>) -> Option<Self> {
        let (count, rest) =
            data.strip_prefix(&[COMMIT])?.strip_prefix(&basis.to_be_bytes())?.split_first()?;
        let (digests, tail) = rest.split_at_checked(usize::from(*count) * size_of::<Key>())?;
        let mut bytes = Vec::new();
        for digest in digests.chunks(size_of::<Key>()) {
            bytes.extend(part(digest)?.strip_prefix(&[PART])?);
        }
        bytes.extend(tail);
        let mut rest = &bytes[..];
        let mut field = || {
            let length = u32::from_be_bytes(rest.split_off(..4)?.try_into().ok()?);
            rest.split_off(..length as usize).map(<[u8]>::to_vec)
        };
        let payload = Self { check: field()?, cluster: field()?, commit: field()?, welcome: field()? };
        (rest.is_empty() && (payload.check.len(), payload.cluster.len()) == (32, 32)).then_some(payload)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_of_any_size_is_assembled_only_from_all_its_parts_at_its_basis() {
        for size in 0..900 {
            let payload =
                Payload { check: vec![1; 32], cluster: vec![2; 32], commit: vec![3; size], welcome: vec![4] };
            let mut parts = payload.split(7, 250).unwrap();
            assert!(parts.iter().all(|it| it.len() <= 250));
            let last = parts.pop().unwrap();
            let find = |wanted: &[u8]| parts.iter().find(|it| digest(it) == wanted).cloned();
            assert_eq!(Payload::assemble(&last, 7, &find), Some(payload));
            assert_eq!(Payload::assemble(&last, 8, &find), None);
            assert_eq!(Payload::assemble(&last[..last.len() - 1], 7, &find), None);
            assert_eq!(Payload::assemble(&last, 7, &|_| None).is_some(), parts.is_empty());
        }
    }

    #[test]
    fn a_payload_whose_parts_cannot_be_listed_is_refused() {
        assert_eq!(Payload { commit: vec![0; 5_000], ..Payload::default() }.split(1, 100), None);
    }
}
