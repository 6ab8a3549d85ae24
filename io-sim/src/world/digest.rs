//! The trace digest: a hash chain over all events of a run, which shows whether two runs are identical.

use tigerchat_core::types::Instant;
use tigerchat_core::wire::entry::Digest;

#[derive(Debug)]
pub(crate) struct TraceDigest {
    chain: u64,
}

impl TraceDigest {
    pub(crate) fn new(seed: u64) -> Self {
        Self { chain: seed }
    }

    /// Adds an event: its time, its kind and two words that identify it.
    pub(crate) fn add(&mut self, now: Instant, kind: u64, one: u64, two: u64) {
        for word in [now.0, kind, one, two] {
            // The SplitMix64 finalizer, over the chain and the next word.
            let mut mixed = (self.chain ^ word).wrapping_add(0x9E37_79B9_7F4A_7C15);
            mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
            mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
            self.chain = mixed ^ (mixed >> 31);
        }
    }

    pub(crate) fn finish(&self, events: u64, now: Instant) -> Digest {
        let mut bytes = [0; 24];
        bytes[..8].copy_from_slice(&self.chain.to_le_bytes());
        bytes[8..16].copy_from_slice(&events.to_le_bytes());
        bytes[16..].copy_from_slice(&now.0.to_le_bytes());
        Digest::of(&bytes)
    }
}
