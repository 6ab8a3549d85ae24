//! One-line descriptions of observations.

use io_sim::observe::global::{GlobalEvent, REGIONS};
use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::{Observation, SeenMessage, What};
use io_sim::observe::record::Record;
use tigerchat_core::metrics::Load;
use tigerchat_core::types::{Address, Instant, ReplicaId};

/// Something that the checkers see.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Event<'a> {
    Observation(&'a Observation),
    Client(Instant, &'a ClientEvent),
}

impl Event<'_> {
    /// Describes the event, prefixed with its virtual time.
    #[must_use]
    pub fn describe(self) -> String {
        match self {
            Self::Observation(seen) => tell(seen),
            Self::Client(at, ClientEvent::Cluster(_, record)) => match record.in_history().1 {
                Record::Shard(shard, what) => {
                    format!("{:>12.6} s  shard {}: {}", seconds(at), shard.0, told(what))
                }
                _ => format!("{:>12.6} s  {record}", seconds(at)),
            },
            Self::Client(at, ClientEvent::Global(region, GlobalEvent::Replica(what))) => {
                format!("{:>12.6} s  {}: {}", seconds(at), REGIONS[*region], told(what))
            }
            Self::Client(at, event) => format!("{:>12.6} s  {event}", seconds(at)),
        }
    }
}

/// Describes an observation, prefixed with its virtual time.
#[must_use]
pub fn tell(seen: &Observation) -> String {
    format!("{:>12.6} s  {}", seconds(seen.at), told(&seen.what))
}

#[expect(clippy::cast_precision_loss, reason = "for display only")]
fn seconds(at: Instant) -> f64 {
    at.0 as f64 / 1e9
}

/// Describes an observation without its time.
#[must_use]
pub fn told(what: &What) -> String {
    match what {
        What::Executed { .. }
        | What::Members { .. }
        | What::Release { .. }
        | What::Clock { .. }
        | What::Position { .. }
        | What::Checkpointed { .. }
        | What::Claimed { .. }
        | What::Named { .. }
        | What::Leaned { .. }
        | What::Replaced { .. }
        | What::StateLost { .. }
        | What::StateGivenUp { .. }
        | What::Crashed { .. }
        | What::Started { .. }
        | What::Cleared { .. }
        | What::Audited { .. }
        | What::Waits { .. } => of_replica(what),
        What::Fuller { at, load: Load { what, holds, limit } } => {
            format!("{}: {what}: {holds} (limit {limit})", name_of(*at))
        }
        What::Healed { core } => {
            let core: Vec<u16> = core.iter().map(|replica| replica.0).collect();
            format!("a quorum is permanently healed: replicas {core:?}")
        }
        What::Worked { frames, disk } => format!("totals: {frames} frames sent, {disk} disk operations"),
        What::Step { step, taken: true } => format!("drill step: {step}"),
        What::Step { step, taken: false } => format!("drill stopped while waiting for: {step}"),
        What::Quiet => "the run is quiescent".into(),
        What::OnDisks { op, whole, harmed, .. } => {
            let ids = |ids: &[ReplicaId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
            format!("op {op} is durable on replicas {:?}, corrupted on {:?}", ids(whole), ids(harmed))
        }
        _ => of_user(what),
    }
}

fn of_replica(what: &What) -> String {
    match what {
        What::Executed { replica, op, entry, entry_view, .. } => {
            format!("replica {} executed op {op} (prepared in view {entry_view}): {entry:?}", replica.0)
        }
        What::Members { replica, members } => {
            let ids = |ids: Vec<u16>| ids.iter().map(u16::to_string).collect::<Vec<_>>().join(" ");
            let voters = ids(members.voters().map(|id| id.0).collect());
            let all = ids(members.ids().map(|id| id.0).collect());
            format!(
                "replica {} adopted configuration {}: voters {voters}, members {all}",
                replica.0, members.number
            )
        }
        What::Clock { replica, ahead } => {
            format!("replica {}: wall clock is {} ms ahead", replica.0, ahead / 1_000_000)
        }
        What::Release { replica, op, release } => {
            format!("replica {} executed op {op} under release {release}", replica.0)
        }
        What::Position { replica, incarnation, view, log_view, op, commit, checkpoint } => format!(
            "replica {} is at view {view} (log_view {log_view}), op {op}, commit {commit}, checkpoint {checkpoint}, \
             incarnation {incarnation}",
            replica.0
        ),
        What::Checkpointed { replica, op, state } => {
            format!("replica {} has a checkpoint of op {op}: {state:?}", replica.0)
        }
        What::StateLost { replica, sound_disk } => {
            let disk = if *sound_disk { "fault-free" } else { "faulty" };
            format!("replica {} cannot read its checkpoint; its disk is {disk}", replica.0)
        }
        What::StateGivenUp { replica } => {
            format!("replica {} discards its state for a peer's checkpoint", replica.0)
        }
        What::Claimed { replica, command, view, log_view, disk, missing, denied } => {
            let missing = missing.map_or(String::new(), |op| format!("; op {op} is not durable"));
            let denied = denied.map_or(String::new(), |op| format!("; it nacks op {op}"));
            format!(
                "replica {} sends {command:?} in view {view} (log_view {log_view}); on disk: {disk:?}{missing}{denied}",
                replica.0
            )
        }
        What::Audited { replica, whole, damaged, fits, entries } => format!(
            "replica {} audited: {whole} checkpoint blocks intact, {damaged} corrupt (all accounted for: {fits}); \
             corrupt log entries: {entries:?}",
            replica.0
        ),
        What::Leaned { replica, checkpoint, op } => {
            format!("replica {} acknowledged up to op {op} with its checkpoint at op {checkpoint}", replica.0)
        }
        What::Replaced { replica } => format!("replica {} has a new disk, formatted to join", replica.0),
        What::Named { replica, op, volatile } => format!(
            "replica {} writes a superblock for the checkpoint at op {op}; {volatile} of its sectors are not durable",
            replica.0
        ),
        What::Crashed { replica, power: true } => format!("replica {} lost power", replica.0),
        What::Crashed { replica, power: false } => format!("replica {} was killed", replica.0),
        What::Started { replica } => format!("replica {} started", replica.0),
        What::Cleared { replica, due, op, holds } => format!(
            "replica {} reports erasures wiped up to op {op} (requested: {due}); {} bodies remain on its disk",
            replica.0,
            holds.len()
        ),
        What::Waits { replica, what } => format!("replica {}: {what}", replica.0),
        other => format!("{other:?}"),
    }
}

fn of_user(what: &What) -> String {
    match what {
        What::Published { user, call, room, author, key, parent, body } => format!(
            "user {} ({author}) publishes {} bytes to {room}{}: call {}, key {}",
            user.0,
            body.len(),
            if *parent > 0 { format!(", replying to message {parent}") } else { String::new() },
            call.0,
            hex(&key.0)
        ),
        What::Acknowledged { user, call, seq, op, index, duplicate, .. } => format!(
            "user {}: call {} acknowledged as message {seq} (op {op}, index {index}){}",
            user.0,
            call.0,
            if *duplicate { ", a duplicate" } else { "" }
        ),
        What::Erases { user, call, room, seq } => {
            format!("user {} erases message {seq} of {room}: call {}", user.0, call.0)
        }
        What::Subscribes { user, room } => format!("user {} requests a subscription to {room}", user.0),
        What::Refused { user, call, error, .. } => {
            format!("user {}: call {} rejected: {}", user.0, call.0, error.entry().name)
        }
        What::Subscribed { user, room, epoch, next } => {
            format!("user {} subscribed to {room} (epoch {epoch}), message {next} is next", user.0)
        }
        What::Unsubscribed { user, room } => format!("user {} is no longer subscribed to {room}", user.0),
        What::Delivered { user, message } => {
            format!("user {} received {}", user.0, describe_message(message))
        }
        What::HistoryCalled { user, call, room, asked, .. } => {
            format!("user {} requests the history of {room} ({asked:?}): call {}", user.0, call.0)
        }
        What::HistoryRead { user, call, room, head, messages, .. } => format!(
            "user {}: call {} returned {} messages of {room}, head {head}",
            user.0,
            call.0,
            messages.len()
        ),
        What::Entered { user, room } => format!("user {} entered {room}", user.0),
        What::Left { user, room } => format!("user {} left {room}", user.0),
        other => format!("{other:?}"),
    }
}

fn describe_message(message: &SeenMessage) -> String {
    let (seq, room, author, key) = (message.seq, &message.room, &message.author, hex(&message.key.0));
    format!("message {seq} of {room} by {author}, key {key}")
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The display name of a process.
pub(crate) fn name_of(address: Address) -> String {
    match address {
        Address::Replica { replica, .. } => format!("replica {}", replica.0),
        Address::Edge(edge) => format!("edge {}", edge.0),
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::types::Instant;

    use super::*;

    #[test]
    fn an_observation_reads_like_a_sentence() {
        let what = What::Crashed { replica: ReplicaId(2), power: true };
        let seen = Observation { at: Instant(1_500_000_000), what };
        assert_eq!(tell(&seen), "    1.500000 s  replica 2 lost power");
    }
}
