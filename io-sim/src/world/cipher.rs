//! Simulated encryption: a stand-in cipher without secrecy, and a ledger of every key and nonce used.
//!
//! Invariant: no key is used with the same nonce twice (I31, H41), across all replicas, restarts and disks of
//! a run. In an encrypted run, every sector written is known to the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use tigerchat_core::checksum::fingerprint;
use tigerchat_core::store::layout::{PAYLOAD, SECTOR};
use tigerchat_core::store::sealing::{
    BOUND, Envelope, NodeKeyBefore, SALT, Sealing, SectorKey, TAG, WRAPPED,
};
use tigerchat_core::store::sector::filled;

use crate::world::random::Random;

/// The offsets of a sector's salt and index (`docs/reference/data-file.md`).
const SALT_AT: usize = PAYLOAD + 16;
const INDEX_AT: usize = PAYLOAD + 48;

/// The key of one write: the file key's number, and the write's salt.
type Key = (u64, [u8; SALT]);

/// The record of key use that all disks of a run share.
#[derive(Debug)]
pub struct Ledger {
    used: Mutex<BTreeSet<(Key, u32)>>,
    /// The number of rotations of each disk, including those that a power cut undid.
    changes: Mutex<BTreeMap<u64, u64>>,
    /// The operating system's entropy, which is independent of process starts.
    entropy: Mutex<Random>,
    /// Decides when [`crate::operator::key_rotation`] rotates a key and how it is interrupted.
    pub(crate) rotations: Mutex<Random>,
    pub(crate) rotated: Mutex<Rotated>,
}

/// Counts of key rotations in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rotated {
    /// Completed by the tool.
    pub whole: u64,
    /// Interrupted, so that the replica started with both keys. `power_lost` counts those ended by a power
    /// cut.
    pub interrupted: u64,
    pub power_lost: u64,
    /// Completed by a later invocation of the tool.
    pub resumed: u64,
    /// Begun and left to the replica. `while_running` counts all that a running replica completed.
    pub begun: u64,
    pub while_running: u64,
}

impl Ledger {
    #[must_use]
    pub fn new(seed: u64) -> Arc<Self> {
        let entropy = Mutex::new(Random::new(seed, "salts", 0));
        let rotations = Mutex::new(Random::new(seed, "rotations", 0));
        let (used, changes, rotated) = (Mutex::default(), Mutex::default(), Mutex::default());
        Arc::new(Self { used, changes, entropy, rotations, rotated })
    }

    #[must_use]
    pub fn rotated(&self) -> Rotated {
        *self.rotated.lock().expect("one thread")
    }

    /// # Panics
    /// If this key was already used with this nonce.
    fn note(&self, key: Key, nonce: u32) {
        let new = self.used.lock().expect("one thread").insert((key, nonce));
        assert!(new, "I31: a write under file key {} reused nonce {nonce}", key.0);
    }

    fn knows(&self, key: Key, nonce: u32) -> bool {
        self.used.lock().expect("one thread").contains(&(key, nonce))
    }
}

/// The stand-in cipher of one disk.
#[derive(Clone, Debug)]
pub struct StandIn {
    node: u64,
    ledger: Arc<Ledger>,
    before: Option<Box<Self>>,
}

/// The difference between the numbers of a disk's successive keys.
const NEXT: u64 = super::places::LARGE_PLACES_MAX as u64;

impl StandIn {
    #[must_use]
    pub fn new(node: u64, ledger: &Arc<Ledger>) -> Self {
        Self { node, ledger: Arc::clone(ledger), before: None }
    }

    /// The disk's next key, paired with the current one as its predecessor.
    #[must_use]
    pub fn next(&self) -> Self {
        let node = self.node + NEXT;
        let mut changes = self.ledger.changes.lock().expect("one thread");
        let most = changes.entry(node % NEXT).or_default();
        *most = (*most).max(node / NEXT);
        Self { node, before: Some(Box::new(self.alone())), ledger: Arc::clone(&self.ledger) }
    }

    /// The newest key alone.
    #[must_use]
    pub fn alone(&self) -> Self {
        Self { before: None, ..self.clone() }
    }

    /// Every key set that the disk has had, newest first: each key alone, then paired with its predecessor.
    pub(crate) fn so_far(&self) -> impl Iterator<Item = Self> {
        let place = self.node % NEXT;
        let changes =
            self.ledger.changes.lock().expect("one thread").get(&place).copied().unwrap_or_default();
        let nth = move |nth| Self::new(place + nth * NEXT, &self.ledger);
        (0..=changes).rev().flat_map(move |at| {
            let rotating = at.checked_sub(1).map(|before| nth(before).next());
            [nth(at)].into_iter().chain(rotating)
        })
    }

    /// Whether a sector is encrypted under an earlier key of this disk.
    pub(crate) fn is_older(&self, sector: &[u8]) -> bool {
        let nodes = (1..=self.node / NEXT).map(|back| self.node - back * NEXT);
        let mut older = nodes.map(|node| Self { node, before: None, ledger: Arc::clone(&self.ledger) });
        older.any(|key| key.sealed(sector))
    }

    /// Decrypts a sector in place if any key of this disk has written it. Its tag and its offset are not checked.
    pub(crate) fn reveal(&self, sector: &mut [u8; SECTOR]) {
        let Some(writer) = self.so_far().find(|key| key.sealed(sector)) else { return };
        let salt = *sector[SALT_AT..].first_chunk().expect("a sector has a trailer");
        let index = *sector[INDEX_AT..].first_chunk().expect("a sector has a trailer");

        let length = filled(&sector[..PAYLOAD]);
        let write = OneWrite { key: (writer.node, salt), ledger: &self.ledger };
        write.flip(u32::from_le_bytes(index), &mut sector[..length]);
    }

    pub(crate) fn ledger(&self) -> &Arc<Ledger> {
        &self.ledger
    }

    /// The envelope that the disk's superblock holds.
    #[must_use]
    pub fn envelope(&self) -> Envelope {
        let before =
            self.before.as_ref().map(|old| NodeKeyBefore { check: old.check(), wrapped: [0; WRAPPED] });
        Envelope { master: [0xA5; 8], check: self.check(), wrapped: [0; WRAPPED], before }
    }

    /// Whether all sectors of a write were encrypted under this key.
    #[must_use]
    pub fn sealed(&self, write: &[u8]) -> bool {
        write.chunks(SECTOR).all(|sector| {
            let (salt, index) = (sector[SALT_AT..].first_chunk(), sector[INDEX_AT..].first_chunk());
            let (Some(salt), Some(index)) = (salt, index) else { return false };
            self.ledger.knows((self.node, *salt), u32::from_le_bytes(*index))
        })
    }
}

impl Sealing for StandIn {
    fn draw_salt(&self) -> [u8; SALT] {
        self.ledger.entropy.lock().expect("one thread").bytes()
    }

    fn with_key(&self, salt: &[u8; SALT], with: &mut dyn FnMut(&dyn SectorKey)) {
        with(&OneWrite { key: (self.node, *salt), ledger: &self.ledger });
    }

    fn check(&self) -> [u8; 8] {
        mixed(self.node, 0xC0DE).to_le_bytes()
    }

    fn before(&self) -> Option<&dyn Sealing> {
        self.before.as_deref().map(|before| before as &dyn Sealing)
    }
}

struct OneWrite<'a> {
    key: Key,
    ledger: &'a Ledger,
}

impl OneWrite<'_> {
    fn start(&self, nonce: u32) -> u64 {
        let (salt, _) = self.key.1.as_chunks::<8>();
        let seed = salt.iter().fold(self.key.0, |seed, half| mixed(seed, u64::from_le_bytes(*half)));
        mixed(seed, nonce.into())
    }

    fn flip(&self, nonce: u32, payload: &mut [u8]) {
        let mut stream = self.start(nonce);
        for word in payload.as_chunks_mut::<8>().0 {
            stream = stream.wrapping_add(0x9E37_79B9_7F4A_7C15);
            *word = (u64::from_le_bytes(*word) ^ mixed(stream, 1)).to_le_bytes();
        }
    }

    /// Any flipped bit changes the tag, because every step is invertible.
    fn tag(&self, nonce: u32, bound: &[u8; BOUND], sealed: &[u8]) -> [u8; TAG] {
        let half = fingerprint(&[&self.start(nonce).to_le_bytes(), bound, sealed]);
        zerocopy::transmute!([half.to_le_bytes(); 2])
    }
}

/// Leaves padding, which is most of a log sector, unencrypted. Leaking its length does not matter here.
impl SectorKey for OneWrite<'_> {
    fn seal(&self, nonce: u32, bound: &[u8; BOUND], payload: &mut [u8; PAYLOAD]) -> [u8; TAG] {
        self.ledger.note(self.key, nonce);
        let filled = filled(payload);
        self.flip(nonce, &mut payload[..filled]);
        assert_eq!(self::filled(payload), filled, "a stream that ends in zeros");
        self.tag(nonce, bound, &payload[..filled])
    }

    fn open(&self, nonce: u32, bound: &[u8; BOUND], tag: &[u8; TAG], payload: &mut [u8; PAYLOAD]) -> bool {
        let filled = filled(payload);
        let payload = &mut payload[..filled];
        let is_valid = self.tag(nonce, bound, payload) == *tag;
        self.flip(nonce, payload);
        is_valid
    }
}

fn mixed(one: u64, other: u64) -> u64 {
    let mut bits = one ^ other.wrapping_mul(0xBF58_476D_1CE4_E5B9);
    bits = (bits ^ bits >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    bits = (bits ^ bits >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    bits ^ bits >> 31
}

#[cfg(test)]
mod tests {
    use super::*;
    use tigerchat_core::store::sector::{Found, Place, Stamp, Zone, open, seal};
    use tigerchat_core::types::{ClusterId, ShardId};

    const STAMP: Stamp = Stamp { op: 5, view: 3, witness: 4, index: 0 };

    fn place(sealing: &StandIn) -> Place<'_> {
        Place { cluster: ClusterId(7), shard: ShardId(1), zone: Zone::Wal, sealing: Some(sealing) }
    }

    #[test]
    fn the_ledger_records_exactly_the_encryptions_of_a_disk() {
        let ledger = Ledger::new(1);
        let (one, other) = (StandIn::new(1, &ledger), StandIn::new(2, &ledger));
        let mut image = vec![0; 2 * SECTOR];
        assert!(!one.sealed(&image));
        seal(place(&one), 8192, STAMP, &[9; PAYLOAD + 1], &mut image);
        assert!(one.sealed(&image) && !other.sealed(&image));
        let mut out = Vec::new();
        assert_eq!(open(place(&one), 8192, &image[..SECTOR], &mut out), Found::Valid(STAMP));
        assert_eq!(open(place(&other), 8192, &image[..SECTOR], &mut out), Found::Corrupt);
        assert_eq!(out, [9; PAYLOAD]);
        image[17] ^= 1;
        assert_eq!(open(place(&one), 8192, &image[..SECTOR], &mut out), Found::Corrupt);
        let plain = Place { sealing: None, ..place(&one) };
        seal(plain, 8192, STAMP, &[9; 10], &mut image);
        assert!(!one.sealed(&image));
    }

    #[test]
    fn a_sector_under_a_retired_key_is_revealed() {
        let old = StandIn::new(1, &Ledger::new(1));
        let mut sector = [0; SECTOR];
        seal(place(&old), 8192, STAMP, b"erased text", &mut sector);
        assert!(!sector.starts_with(b"erased text"));

        old.next().alone().reveal(&mut sector);
        assert!(sector.starts_with(b"erased text"));
    }

    #[test]
    #[should_panic(expected = "I31")]
    fn h41_reusing_a_key_and_nonce_fails_the_run() {
        let sealing = StandIn::new(1, &Ledger::new(1));
        for body in *b"ab" {
            sealing.with_key(&[1; SALT], &mut |key| {
                key.seal(0, &[0; BOUND], &mut [body; PAYLOAD]);
            });
        }
    }
}
