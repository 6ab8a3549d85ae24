//! The command `receipt`: the edge asks one replica after another for its signature.
//!
//! Invariant: a receipt has the signatures of a majority of the voters, all for the same statement (I58). The first answer
//! fixes the statement. The edge cannot forge a signature, and does not check them: the client does.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::{Held, Step};
use crate::edge::Edge;
use crate::edge::auth::User;
use crate::edge::command::Reading;
use crate::edge::reads::{Asking, Purpose, Question};
use crate::edge::refusal::Refusal;
use crate::edge::text::{self, big, member, number};
use crate::errors::ErrorCode;
use crate::io::EdgeEffects;
use crate::types::{ConnectionId, Instant, ReplicaId};
use crate::wire::chat::AnswerHead;
use crate::wire::codec::Reader;
use crate::wire::receipt::Attestation;
use crate::wire::rooms::RoomQuery;

/// How often each replica can be asked before the edge gives up.
const ROUNDS: usize = 2;

#[derive(Debug, Default)]
pub(in crate::edge) struct Collection {
    epoch: u64,
    signatures: Vec<Attestation>,
    answers: usize,
    /// When the first answer arrived.
    since: Option<Instant>,
}

impl Edge {
    /// `seq` is zero for the room's head.
    pub(super) fn ask_for_signature(
        &mut self,
        (connection, id): (ConnectionId, u64),
        (user, room): (&User, &str),
        (seq, read): (u64, Reading),
        (collection, replica): (Collection, Option<ReplicaId>),
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        let held =
            Some(Box::new(Held { user: user.clone(), room: room.into(), step: Step::Receipt(collection) }));
        let question = Question::Rooms(RoomQuery::Receipt { tenant: user.tenant, room, seq });
        Ok(self.read(
            connection,
            Purpose::Held { id },
            Asking { held, replica, ..user.asks(question) },
            read,
            effects,
        )?)
    }

    pub(super) fn add_signature(
        &mut self,
        to: (ConnectionId, u64),
        (user, room): (&User, &str),
        mut collection: Collection,
        (head, mut reader): (&AnswerHead, Reader<'_>),
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        let new = Attestation::decode(&mut reader).map_err(|_| ErrorCode::Internal)?;
        if collection.answers > 0 && collection.epoch != head.epoch {
            return Err(ErrorCode::EpochMismatch.into());
        }
        (collection.epoch, collection.answers) = (head.epoch, collection.answers + 1);
        let Collection { signatures, answers, since, .. } = &mut collection;
        let is_new = signatures
            .iter()
            .all(|old| old.replica != new.replica && (old.seq, old.chain) == (new.seq, new.chain));
        signatures.extend((is_new && new.voters > 0).then_some(new));
        // During a change of membership, replicas disagree on the number.
        let voters = signatures.iter().map(|it| usize::from(it.voters)).max().unwrap_or(0);
        if signatures.len() > voters / 2 {
            self.tell_receipt(to, (user, room), &collection, effects);
            return Ok(());
        }
        let others =
            core::iter::successors(Some(new.replica), |at| Some(self.shard.session.next_replica(*at)))
                .skip(1);
        let has_signed = |replica: &ReplicaId| signatures.iter().any(|it| it.replica == *replica);
        let next = others.take(self.shard.session.replicas.len()).find(|replica| !has_signed(replica));
        // An unanswered read moves on by itself, so one answer can stand for a whole round of attempts.
        let (attempts, now) = (ROUNDS * self.shard.session.replicas.len(), self.now.mono);
        let is_overdue = now.since(*since.get_or_insert(now)) >= self.timeouts.read_retry * attempts as u32;
        if next.is_none() || *answers >= attempts || (is_overdue && !is_new) {
            return Err(Refusal::because(
                ErrorCode::Behind,
                "too few replicas are reachable to sign a receipt",
            ));
        }
        self.ask_for_signature(to, (user, room), (new.seq, Reading::default()), (collection, next), effects)
    }

    fn tell_receipt(
        &mut self,
        (connection, id): (ConnectionId, u64),
        (user, room): (&User, &str),
        Collection { epoch, signatures, .. }: &Collection,
        effects: &mut EdgeEffects,
    ) {
        let (cluster, shard) = (self.config.cluster, self.shard.id);
        let hex = |out: &mut Vec<u8>, bytes: &[u8]| {
            out.push(b'"');
            text::hex(out, bytes);
            out.push(b'"');
        };
        let write = |out: &mut Vec<u8>, _| {
            hex(member(text::open_reply(out, id, "receipt"), "cluster"), &cluster.0.to_be_bytes());
            number(member(out, "shard"), shard.0.into());
            number(member(out, "tenant"), user.tenant.0.into());
            text::string(member(out, "room"), room);
            big(member(out, "epoch"), *epoch);
            big(member(out, "seq"), signatures[0].seq);
            hex(member(out, "chain"), &signatures[0].chain.0);
            member(out, "signatures").push(b'[');
            for Attestation { replica, key, signature, .. } in signatures {
                text::item(out).push(b'{');
                number(member(out, "replica"), replica.0.into());
                hex(member(out, "key"), key);
                hex(member(out, "signature"), signature);
                out.push(b'}');
            }
            text::text(out, "]}}");
        };
        self.frame_for(connection, write, effects);
        self.close_if_http(connection, effects);
    }
}
