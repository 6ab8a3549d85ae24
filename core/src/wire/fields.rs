//! Typed access to the header fields whose meaning depends on the command: `a`, `b` and `nonce`.
//!
//! There is one getter and one setter for each meaning listed in `docs/reference/wire-format.md`.
//! Each asserts in debug builds that the header's command has that field, so a caller must check
//! the command of a received frame first. The value itself is never asserted: it comes from a peer.

use core::num::NonZeroU64;

use super::frame::{Command, FrameHeader};
use crate::errors::ErrorCode;
use crate::types::{EdgeId, Instant, ReplicaId};

/// Asserts in debug builds that the command of a header is one of those listed.
macro_rules! assert_command {
    ($header:expr, $($command:ident)|+) => {
        debug_assert!(
            matches!($header.command(), $(Command::$command)|+),
            "{:?} has no such field",
            $header.command()
        )
    };
}

/// Accessors of integers: `getter, setter: type = field of commands`. Where the field depends on the
/// command, the alternative follows after a comma.
macro_rules! integers {
    ($(
        $(#[$doc:meta])*
        $get:ident, $set:ident: $type:ty = $($field:ident of $($command:ident)|+),+;
    )*) => {$(
        $(#[$doc])*
        #[must_use]
        #[track_caller]
        pub fn $get(&self) -> $type {
            assert_command!(self, $($($command)|+)|+);
            integers!(@place self, $($field of $($command)|+),+).get()
        }

        #[doc = concat!("Sets [`Self::", stringify!($get), "`].")]
        #[track_caller]
        pub fn $set(&mut self, value: $type) {
            assert_command!(self, $($($command)|+)|+);
            integers!(@place_mut self, $($field of $($command)|+),+).set(value);
        }
    )*};
    (@place $header:ident, $field:ident of $($command:ident)|+) => { $header.$field };
    (@place_mut $header:ident, $field:ident of $($command:ident)|+) => { $header.$field };
    (@place $header:ident, a of $($command:ident)|+, b of $($other:ident)|+) => {
        if matches!($header.command(), $(Command::$command)|+) { $header.a } else { $header.b }
    };
    (@place_mut $header:ident, a of $($command:ident)|+, b of $($other:ident)|+) => {
        if matches!($header.command(), $(Command::$command)|+) { &mut $header.a } else { &mut $header.b }
    };
}

const PART_BITS: u32 = 20;

impl FrameHeader {
    /// In a mirror's `follow`: the bytes of its stream that have arrived, and how many more may be sent.
    pub(crate) fn credit(&self) -> (u64, u64) {
        assert_command!(self, Follow);
        (self.a.get(), self.b.get())
    }

    pub(crate) fn set_credit(&mut self, arrived: u64, window: u64) {
        assert_command!(self, Follow);
        (self.a, self.b) = (arrived.into(), window.into());
    }

    /// The newest release that the sending replica runs. It shares its field with the history id.
    pub(crate) fn newest_release(&self) -> u32 {
        self.release.get() & 0xff
    }

    /// The sending replica's history id, or zero.
    pub(crate) fn history_bits(&self) -> u32 {
        self.release.get() >> 8
    }

    pub(crate) fn set_release(&mut self, newest: u32, history_bits: u32) {
        self.release = (history_bits << 8 | newest.min(0xff)).into();
    }

    integers! {
        /// The op of the sender's durable checkpoint.
        checkpoint_op, set_checkpoint_op: u64 = a of Ping | Pong | Commit, b of DoViewChange | StartView;
        /// The lowest op of the linked part of the sender's log.
        lowest_linked_op, set_lowest_linked_op: u64 = b of Ping | Pong;
        /// A digest of the state with which the sender's shard starts. During bootstrap it takes the place
        /// of the checkpoint op.
        bootstrap_digest, set_bootstrap_digest: u64 = a of Ping | Pong;
        /// What ties a pong to its ping: a clock probe, a round of reads, or a random bootstrap number.
        probe, set_probe: u128 = nonce of Ping | Pong;
        /// The first half of the digest of the sender's head entry.
        head_digest, set_head_digest: u128 = nonce of Commit | HandOver;
        /// The last view in which the sender's status was normal.
        log_view, set_log_view: u64 = a of DoViewChange | StartView;
        /// The lowest op whose header is wanted.
        lowest_wanted_op, set_lowest_wanted_op: u64 = a of RequestHeaders;
        /// The grid address of the block in the payload.
        block_address, set_block_address: u64 = a of Block;
        /// The first half of the digest of the checkpoint's root.
        root_digest, set_root_digest: u128 = nonce of Checkpoint;
        /// The primary's head op, in a leader transfer between replicas.
        transfer_head, set_transfer_head: u64 = a of HandOver;
        /// The edge's session; zero if it has none. A relayed pong has [`Self::relayed_edge`] instead.
        session, set_session: u64 = a of PingClient | Eviction, b of PongClient | Reply;
        /// The number of the answered request in its session; zero for a registration.
        request_number, set_request_number: u64 = a of Reply;
        /// The digest of the answered request's commands.
        request_digest, set_request_digest: u128 = nonce of Reply;
        /// The id that an edge chose for its subscription to the feed.
        follow_id, set_follow_id: u128 = nonce of Follow | Committed | Signal;
        /// The first op that a frame of the feed covers.
        first_op, set_first_op: u64 = a of Committed;
        /// The index of the frame among those that carry the events of one op.
        part, set_part: u64 = b of Committed;
        /// The id that ties an answer to its question. The asker chooses it; zero in an unsolicited answer.
        /// A reply does not return the id of its request.
        question_id, set_question_id: u128 =
            nonce of RequestStartView | StartView | Query | Answer | Reconfigure | Members | HandOver | Request;
    }

    /// The version of the filter that a follow request carries, or that a feed frame was made with. Zero for none.
    pub(crate) fn filter_version(&self) -> u64 {
        assert_command!(self, Follow | Committed);
        self.b.get() >> PART_BITS
    }

    /// Sets [`Self::filter_version`], after any [`Self::set_part`].
    pub(crate) fn set_filter_version(&mut self, version: u64) {
        assert_command!(self, Follow | Committed);
        self.b |= version << PART_BITS;
    }

    /// [`Self::part`] without the version of the filter, which shares its field.
    pub(crate) fn part_index(&self) -> u64 {
        self.part() & ((1 << PART_BITS) - 1)
    }

    /// The first half of the digest of the entry that is acknowledged or wanted. Zero in a request for
    /// whichever entry has the op.
    #[must_use]
    #[track_caller]
    pub fn entry_digest(&self) -> u128 {
        assert_command!(self, PrepareOk | RequestPrepare);
        join(self.a.get(), self.b.get())
    }

    /// Sets [`Self::entry_digest`].
    #[track_caller]
    pub fn set_entry_digest(&mut self, half: u128) {
        assert_command!(self, PrepareOk | RequestPrepare);
        let (low, high) = split(half);
        (self.a, self.b) = (low.into(), high.into());
    }

    /// What an acknowledgement reports about its sender's storage.
    #[must_use]
    #[track_caller]
    pub fn backup_storage(&self) -> BackupStorage {
        assert_command!(self, PrepareOk);
        let (op_limit, disk) = split(self.nonce.get());
        BackupStorage { op_limit, disk: NonZeroU64::new(disk) }
    }

    /// Sets [`Self::backup_storage`].
    #[track_caller]
    pub fn set_backup_storage(&mut self, storage: BackupStorage) {
        assert_command!(self, PrepareOk);
        self.nonce = join(storage.op_limit, storage.disk.map_or(0, NonZeroU64::get)).into();
    }

    /// The op up to which the sender once had its log, according to its peers. Zero if it is not reported
    /// or out of range.
    #[must_use]
    #[track_caller]
    pub fn once_held_op(&self) -> u64 {
        assert_command!(self, DoViewChange);
        u64::try_from(self.nonce.get()).unwrap_or(0)
    }

    /// Sets [`Self::once_held_op`].
    #[track_caller]
    pub fn set_once_held_op(&mut self, op: u64) {
        assert_command!(self, DoViewChange);
        self.nonce = u128::from(op).into();
    }

    /// When the edge sent the ping, by its own clock. `None` if the value is out of range, as it can be in
    /// a pong that answers something other than a ping.
    #[must_use]
    #[track_caller]
    pub fn ping_time(&self) -> Option<Instant> {
        assert_command!(self, PingClient | PongClient);
        u64::try_from(self.nonce.get()).ok().map(Instant)
    }

    /// Sets [`Self::ping_time`].
    #[track_caller]
    pub fn set_ping_time(&mut self, time: Instant) {
        assert_command!(self, PingClient | PongClient);
        self.nonce = u128::from(time.0).into();
    }

    /// The primary of the sender's view. `None` if the value is not a replica id.
    #[must_use]
    #[track_caller]
    pub fn primary(&self) -> Option<ReplicaId> {
        assert_command!(self, PongClient | Members);
        let id = if self.command() == Command::PongClient { self.a } else { self.b };
        u16::try_from(id.get()).ok().map(ReplicaId)
    }

    /// Sets [`Self::primary`].
    #[track_caller]
    pub fn set_primary(&mut self, primary: ReplicaId) {
        assert_command!(self, PongClient | Members);
        let field = if self.command() == Command::PongClient { &mut self.a } else { &mut self.b };
        field.set(primary.0.into());
    }

    /// The replica that an operator wants as primary; `None` leaves the choice to the current one. An id
    /// that is out of range reads as the highest id.
    #[must_use]
    #[track_caller]
    pub fn transfer_target(&self) -> Option<ReplicaId> {
        assert_command!(self, HandOver);
        self.a.get().checked_sub(1).map(|id| ReplicaId(u16::try_from(id).unwrap_or(u16::MAX)))
    }

    /// Sets [`Self::transfer_target`].
    #[track_caller]
    pub fn set_transfer_target(&mut self, target: Option<ReplicaId>) {
        assert_command!(self, HandOver);
        self.a = target.map_or(0, |id| u64::from(id.0) + 1).into();
    }

    /// Why an operator's request was refused. `None` if it was accepted, or if this release does not know
    /// the code.
    #[must_use]
    #[track_caller]
    pub fn error(&self) -> Option<ErrorCode> {
        assert_command!(self, HandOver | Members);
        u32::try_from(self.a.get()).ok().and_then(ErrorCode::from_code)
    }

    /// Sets [`Self::error`].
    #[track_caller]
    pub fn set_error(&mut self, error: Option<ErrorCode>) {
        assert_command!(self, HandOver | Members);
        self.a = u64::from(error.map_or(0, ErrorCode::code)).into();
    }

    /// The edge on whose behalf a frame travels between a relaying backup and the primary.
    #[must_use]
    #[track_caller]
    pub fn relayed_edge(&self) -> EdgeId {
        assert_command!(self, PingClient | Request | Query | PongClient | Eviction | Answer);
        EdgeId(self.b.get())
    }

    /// Sets [`Self::relayed_edge`].
    #[track_caller]
    pub fn set_relayed_edge(&mut self, edge: EdgeId) {
        assert_command!(self, PingClient | Request | Query | PongClient | Eviction | Answer);
        self.b = edge.0.into();
    }

    /// Copies the command's fields from a frame that is being relayed, except [`Self::relayed_edge`].
    #[track_caller]
    pub fn copy_relayed_fields(&mut self, original: &Self) {
        assert_command!(self, PingClient | Request | Query | PongClient | Eviction | Answer);
        debug_assert_eq!(self.command(), original.command());
        (self.a, self.nonce) = (original.a, original.nonce);
    }

    /// The id of a query that an edge sends for one of its connections.
    pub(crate) fn query_id(connection: u64, random: u64) -> u128 {
        join(random, connection)
    }

    /// The connection in a query's id. Edges before release 4 send a random number.
    pub(crate) fn query_connection(&self) -> u64 {
        split(self.question_id()).1
    }

    /// Makes this header the answer to an edge's `question` by returning its id or ping time.
    #[track_caller]
    pub fn set_answer_to(&mut self, question: &Self) {
        assert_command!(self, PongClient | Answer | Members | HandOver);
        assert_command!(question, PingClient | Request | Query | Reconfigure | HandOver);
        self.nonce = question.nonce;
    }
}

/// What a backup reports about its storage with each acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupStorage {
    /// The highest op that fits in its log; zero if not reported.
    pub op_limit: u64,
    /// The id of its disk, if that has one.
    pub disk: Option<NonZeroU64>,
}

fn join(low: u64, high: u64) -> u128 {
    u128::from(high) << 64 | u128::from(low)
}

/// The low and the high 64 bits.
fn split(value: u128) -> (u64, u64) {
    (value as u64, (value >> 64) as u64)
}

#[cfg(test)]
mod tests {
    use core::fmt::Debug;

    use super::Command::*;
    use super::*;
    use crate::types::{ClusterId, ShardId};

    fn header(command: Command) -> FrameHeader {
        FrameHeader::new(command, ClusterId(1), ShardId(1))
    }

    /// Checks that `value` is stored as `(a, b, nonce)`, touches nothing else, and reads back.
    #[track_caller]
    fn check<T: Copy + Debug + PartialEq>(
        commands: &[Command],
        (get, set): (impl Fn(&FrameHeader) -> T, impl Fn(&mut FrameHeader, T)),
        value: T,
        (a, b, nonce): (u64, u64, u128),
    ) {
        for command in commands {
            let mut typed = header(*command);
            let raw = FrameHeader { a: a.into(), b: b.into(), nonce: nonce.into(), ..typed };
            set(&mut typed, value);
            assert_eq!((typed, get(&raw)), (raw, value));
        }
    }

    #[test]
    fn integers_are_stored_where_the_format_puts_them() {
        type H = FrameHeader;
        let (a, b, nonce) = ((7, 0, 0), (0, 7, 0), (0, 0, 7));
        check(&[Ping, Pong, Commit], (H::checkpoint_op, H::set_checkpoint_op), 7, a);
        check(&[DoViewChange, StartView], (H::checkpoint_op, H::set_checkpoint_op), 7, b);
        check(&[Ping, Pong], (H::lowest_linked_op, H::set_lowest_linked_op), 7, b);
        check(&[Ping, Pong], (H::bootstrap_digest, H::set_bootstrap_digest), 7, a);
        check(&[Ping, Pong], (H::probe, H::set_probe), 7, nonce);
        check(&[Commit, HandOver], (H::head_digest, H::set_head_digest), 7, nonce);
        check(&[DoViewChange, StartView], (H::log_view, H::set_log_view), 7, a);
        check(&[DoViewChange], (H::once_held_op, H::set_once_held_op), 7, nonce);
        check(&[RequestHeaders], (H::lowest_wanted_op, H::set_lowest_wanted_op), 7, a);
        check(&[Block], (H::block_address, H::set_block_address), 7, a);
        check(&[Checkpoint], (H::root_digest, H::set_root_digest), 7, nonce);
        check(&[HandOver], (H::transfer_head, H::set_transfer_head), 7, a);
        check(&[PingClient, Eviction], (H::session, H::set_session), 7, a);
        check(&[PongClient, Reply], (H::session, H::set_session), 7, b);
        check(&[Reply], (H::request_number, H::set_request_number), 7, a);
        check(&[Reply], (H::request_digest, H::set_request_digest), 7, nonce);
        check(&[Follow, Committed, Signal], (H::follow_id, H::set_follow_id), 7, nonce);
        check(&[Committed], (H::first_op, H::set_first_op), 7, a);
        check(&[Committed], (H::part, H::set_part), 7, b);
        check(&[StartView, Query, Members], (H::question_id, H::set_question_id), 7, nonce);
    }

    #[test]
    fn typed_values_are_stored_where_the_format_puts_them() {
        type H = FrameHeader;
        check(&[PrepareOk, RequestPrepare], (H::entry_digest, H::set_entry_digest), 2 << 64 | 1, (1, 2, 0));
        let storage = BackupStorage { op_limit: 1, disk: NonZeroU64::new(2) };
        check(&[PrepareOk], (H::backup_storage, H::set_backup_storage), storage, (0, 0, 2 << 64 | 1));
        let set_time = |header: &mut H, time: Option<Instant>| header.set_ping_time(time.unwrap());
        check(&[PingClient, PongClient], (H::ping_time, set_time), Some(Instant(7)), (0, 0, 7));
        let set_primary = |header: &mut H, id: Option<ReplicaId>| header.set_primary(id.unwrap());
        check(&[PongClient], (H::primary, set_primary), Some(ReplicaId(7)), (7, 0, 0));
        check(&[Members], (H::primary, set_primary), Some(ReplicaId(7)), (0, 7, 0));
        check(&[HandOver], (H::transfer_target, H::set_transfer_target), Some(ReplicaId(0)), (1, 0, 0));
        check(&[HandOver], (H::transfer_target, H::set_transfer_target), None, (0, 0, 0));
        check(&[HandOver, Members], (H::error, H::set_error), Some(ErrorCode::Malformed), (10001, 0, 0));
        check(&[HandOver, Members], (H::error, H::set_error), None, (0, 0, 0));
        check(&[Request, Answer], (H::relayed_edge, H::set_relayed_edge), EdgeId(7), (0, 7, 0));
    }

    #[test]
    fn values_out_of_range_are_not_truncated() {
        let large = |command| FrameHeader {
            a: (1 << 32 | 10001).into(),
            nonce: (1 << 64 | 7).into(),
            ..header(command)
        };
        assert_eq!((large(PongClient).primary(), large(PongClient).ping_time()), (None, None));
        assert_eq!(large(HandOver).transfer_target(), Some(ReplicaId(u16::MAX)));
        assert_eq!((large(Members).error(), large(DoViewChange).once_held_op()), (None, 0));
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "Prepare has no such field")]
    fn a_field_of_another_command_is_a_bug() {
        header(Prepare).set_session(1);
    }
}
