//! A fake cipher without secrecy. It only shows which key a sector was encrypted with.

use std::sync::atomic::{AtomicU64, Ordering};

use tigerchat_core::store::layout::PAYLOAD;
use tigerchat_core::store::sealing::{
    BOUND, Envelope, NodeKeyBefore, SALT, Sealing, SectorKey, TAG, WRAPPED,
};
use tigerchat_core::wire::entry::Digest;

/// Number of salts generated, across all keys.
static SALTS: AtomicU64 = AtomicU64::new(0);

/// A numbered file key, and the previous one during a rotation.
#[derive(Debug)]
pub(crate) struct Key {
    number: u8,
    before: Option<Box<Self>>,
}

impl Key {
    pub(crate) fn new(number: u8) -> Self {
        Self { number, before: None }
    }

    /// The next key, with this one as its predecessor.
    pub(crate) fn next(self) -> Self {
        Self { number: self.number + 1, before: Some(Box::new(self)) }
    }

    /// The keys in a superblock's envelope.
    pub(crate) fn of(envelope: &Envelope) -> Self {
        let before = envelope.before.map(|before| Box::new(Self::new(before.wrapped[0])));
        Self { number: envelope.wrapped[0], before }
    }

    pub(crate) fn envelope(&self) -> Envelope {
        let before = self.before.as_ref();
        let before = before.map(|old| NodeKeyBefore { check: old.check(), wrapped: [old.number; WRAPPED] });
        Envelope { master: [7; 8], check: self.check(), wrapped: [self.number; WRAPPED], before }
    }
}

impl Sealing for Key {
    fn draw_salt(&self) -> [u8; SALT] {
        u128::from(SALTS.fetch_add(1, Ordering::Relaxed)).to_le_bytes()
    }
    fn with_key(&self, salt: &[u8; SALT], with: &mut dyn FnMut(&dyn SectorKey)) {
        with(&Write(Digest::of(&[&[self.number], &salt[..]].concat())));
    }
    fn check(&self) -> [u8; 8] {
        [self.number; 8]
    }
    fn before(&self) -> Option<&dyn Sealing> {
        self.before.as_deref().map(|before| before as &dyn Sealing)
    }
}

struct Write(Digest);

impl Write {
    fn tag(&self, nonce: u32, bound: &[u8; BOUND], payload: &[u8; PAYLOAD]) -> [u8; TAG] {
        let all = [&self.0.0[..], &nonce.to_le_bytes(), bound, payload].concat();
        *Digest::of(&all).0.first_chunk().unwrap()
    }
}

impl SectorKey for Write {
    fn seal(&self, nonce: u32, bound: &[u8; BOUND], payload: &mut [u8; PAYLOAD]) -> [u8; TAG] {
        payload.iter_mut().for_each(|byte| *byte ^= self.0.0[0]);
        self.tag(nonce, bound, payload)
    }
    fn open(&self, nonce: u32, bound: &[u8; BOUND], tag: &[u8; TAG], payload: &mut [u8; PAYLOAD]) -> bool {
        let intact = self.tag(nonce, bound, payload) == *tag;
        payload.iter_mut().for_each(|byte| *byte ^= self.0.0[0]);
        intact
    }
}
