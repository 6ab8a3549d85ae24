//! The advice about the peers of a shard's global rooms.

use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use super::facts::Fact;
use crate::chat::{AwaitedPeer, Chat, LatePeer};
use crate::types::{Instant, ShardId};

/// A peer is reported if two scans in a row find it late for the same room. A working relay confirms within a second.
const SCAN_EVERY: Duration = Duration::from_secs(3);
const ADVICE_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct PeerWatch {
    scan_at: Instant,
    late: Vec<LatePeer>,
    advice: Vec<Fact>,
}

impl PeerWatch {
    pub(super) fn look(&mut self, now: Instant, chat: &Chat, shard: ShardId) -> Vec<Fact> {
        if self.scan_at <= now {
            let late = chat.late_peers(None);
            let was_late = |peer: &&LatePeer| {
                self.late
                    .iter()
                    .any(|it| it.epoch == peer.epoch && it.progress.region == peer.progress.region)
            };

            let awaited = chat.awaited_peers(ADVICE_MAX);
            let lagging = late.iter().filter(was_late).map(|it| advice(it, shard));
            self.advice =
                awaited.iter().map(|it| awaited_advice(it, shard)).chain(lagging).take(ADVICE_MAX).collect();
            self.late = late;
            self.scan_at = now.after(SCAN_EVERY);
        }
        self.advice.clone()
    }
}

fn awaited_advice(AwaitedPeer { tenant, region, rooms, is_detached }: &AwaitedPeer, shard: ShardId) -> Fact {
    if *is_detached {
        return Fact::Advice {
            text: format!(
                "global rooms of tenant {} on shard {} are unreadable, because this region was detached before they had the erasures of region {region} ({rooms} left)",
                tenant.0, shard.0
            ),
            remedy:
                "delete the rooms whose `room_info` has `detached`; `tigerchat export` can save them first"
                    .into(),
        };
    }

    Fact::Advice {
        text: format!(
            "global rooms of tenant {} on shard {} are unreadable until they have the erasures of region {region} ({rooms} left)",
            tenant.0, shard.0
        ),
        remedy: format!(
            "run the relay from {region}, or if that region is gone or this is a drill run `tigerchat-relay detach {region}`"
        ),
    }
}

fn advice(LatePeer { tenant, progress, .. }: &LatePeer, shard: ShardId) -> Fact {
    let region = &progress.region;
    let rooms = format!("global rooms of tenant {} on shard {}", tenant.0, shard.0);
    if progress.held > 0 {
        Fact::Advice {
            text: format!("region {region} holds back the retention of {rooms}"),
            remedy: format!(
                "repair the relay to {region}, or if that region is gone run `tigerchat-relay detach {region}`"
            ),
        }
    } else {
        Fact::Advice {
            text: format!("region {region} has not received some {rooms}"),
            remedy: format!(
                "start the relay to {region}, or see its log for rooms whose names are taken there"
            ),
        }
    }
}
