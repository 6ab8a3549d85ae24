//! The peers of a global room, for `erase` and `retention`.
//!
//! Invariant: `erase --now` succeeds only when a relay has confirmed the erasure for each attached peer.

use std::thread::sleep;
use std::time::Duration;

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::chat::{AnswerHead, Query};
use tigerchat_core::wire::codec::{Malformed, Reader};
use tigerchat_core::wire::retention::{PeerProgress, PeerState, Retained};
use tigerchat_runtime::error::{Failure, numbered};

use super::rooms::Source;
use super::{AdminError, Operator};
use crate::cli;
use crate::ctl::terminal::Progress;

const POLL_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
enum Unerased {
    #[error("{}", numbered(ErrorCode::WaitTimedOut, format_args!(
        "the erasure is not confirmed by {regions}, where the text may still be served: repair the relay, which then \
         carries the erasure, and run the same command again")))]
    Unconfirmed { regions: String },
    #[error("{}", numbered(ErrorCode::PositionGone, format_args!(
        "the entries before {first} have expired in this region, so their erasure does not reach {regions}: erase them \
         in each region, with --now --this-region")))]
    Expired { first: u64, regions: String },
}

/// The other copies of a room. A local room has none.
#[derive(Debug, Default)]
pub(super) struct Copies {
    epoch: u64,
    /// The first entry that this region retains.
    first: u64,
    peers: Vec<PeerProgress>,
}

/// Decodes what follows the rules in the answer to a retention query.
pub(super) fn decode_peers(
    head: &AnswerHead,
    items: &mut Reader<'_>,
) -> Result<Vec<PeerProgress>, Malformed> {
    (1..head.count).map(|_| PeerProgress::decode(items)).collect()
}

impl Copies {
    /// A room that does not exist has no copies.
    pub(super) fn read(source: &mut Source, tenant: TenantId, room: &str) -> Result<Self, AdminError> {
        let mut query = Vec::new();
        let encoded = Query::Retention { tenant, room }.encode(&mut query);
        encoded.map_err(|_| AdminError::Refused(ErrorCode::RoomNameInvalid))?;

        let (head, items) = source.ask(&query)?;
        if head.error.is_some() {
            return Ok(Self::default());
        }

        let mut items = Reader::new(&items);
        Retained::decode(&mut items)?;
        Ok(Self { epoch: head.epoch, first: head.first, peers: decode_peers(&head, &mut items)? })
    }

    pub(super) fn is_global(&self) -> bool {
        !self.peers.is_empty()
    }

    /// The names of the attached peers that may lack an entry. It is empty if there are none.
    fn lacking(&self, seq: u64) -> String {
        let peers = self.peers.iter().filter(|it| it.state != PeerState::Detached && it.confirmed < seq);
        peers.map(|it| it.region.as_str()).collect::<Vec<_>>().join(", ")
    }

    /// Reports what the erasure of the entries from `first_erased` on means for the peers, and with `--now` waits for them.
    pub(super) fn follow_erasure(
        &self,
        args: &cli::Erase,
        tenant: TenantId,
        first_erased: u64,
        last_erasure: u64,
    ) -> Result<(), Failure> {
        for peer in self.peers.iter().filter(|it| it.state == PeerState::Detached) {
            println!("region {}: detached, so erase the text or delete the room there", peer.region);
        }

        let regions = self.lacking(last_erasure);
        if regions.is_empty() {
            return Ok(());
        }

        let waits = args.now && !args.this_region;
        if waits {
            self.await_peers(args, tenant, last_erasure)?;
        }

        match (first_erased < self.first, waits) {
            (true, true) => return Err(Unerased::Expired { first: self.first, regions }.into()),
            (true, false) => eprintln!("note: {}", Unerased::Expired { first: self.first, regions }),
            (false, true) => {
                println!("no longer served in {regions}, whose disks are clean within their timeouts.purge");
            }
            (false, false) => {
                println!("the text is served in {regions} until the relay has carried the erasure");
            }
        }
        Ok(())
    }

    fn await_peers(&self, args: &cli::Erase, tenant: TenantId, seq: u64) -> Result<(), Failure> {
        // A split may have moved the room since the erasure.
        let mut source = Source::new(Operator::of_room(&args.shard, tenant, &args.room)?)?;
        let mut progress = Progress::new();
        loop {
            let current = Self::read(&mut source, tenant, &args.room)?;
            let is_deleted = current.epoch != self.epoch;
            let regions = if is_deleted { self.lacking(seq) } else { current.lacking(seq) };
            if regions.is_empty() {
                return Ok(());
            }
            if is_deleted || progress.elapsed() >= *args.peer_timeout {
                return Err(Unerased::Unconfirmed { regions }.into());
            }

            progress.show(&format!("waiting for {regions}"));
            sleep(POLL_EVERY);
        }
    }
}
