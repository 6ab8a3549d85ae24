//! The command `receipt`: the edge asks one replica after another for its signature.
//!
//! Invariant: a receipt has the signatures of a majority of the voters, all for the same statement (I58). The first answer
//! fixes the statement, for as long as its entry exists. The edge cannot forge a signature, and does not check them: the client does.

use super::Call;
use crate::edge::api::{Consistency, Receipt, Refusal, Reply, Served};
use crate::edge::upstream::{Answer, NewRead, Question, Signatures, Step};
use crate::errors::ErrorCode;
use crate::types::ReplicaId;
use crate::wire::receipt::Attestation;
use crate::wire::rooms::{RoomQuery, Subject};

/// How often each replica can be asked before the edge gives up.
const ROUNDS: usize = 2;

impl Signatures {
    /// Whether retention or the room's deletion has removed the signed entry, and the client's request now means another.
    pub(super) fn are_outdated_by(&self, Answer { head, .. }: &Answer<'_>) -> bool {
        self.epoch.is_some_and(|epoch| match head.error {
            Some(ErrorCode::PositionGone | ErrorCode::PositionAhead) => self.wanted == 0,
            Some(_) => false,
            None => head.epoch != epoch,
        })
    }
}

impl Call<'_> {
    /// Without `seq`, the receipt is for the room's head.
    pub(crate) fn receipt(&mut self, seq: Option<u64>, read: &Consistency) -> Served {
        let wanted = seq.unwrap_or(0);
        self.ask_to_sign(wanted, read, Signatures { wanted, ..Signatures::default() }, None)
    }

    /// Drops the signatures, and asks again. The last answer has raised the connection's floor, so the next is no older.
    pub(super) fn restart_receipt(&mut self, mut collection: Signatures) -> Served {
        collection.answers += 1;
        if collection.answers >= ROUNDS * self.upstream.session.replicas().len() {
            let cause = "the room's entries are removed faster than the replicas sign them";
            return Err(Refusal::because(ErrorCode::Behind, cause));
        }

        collection.epoch = None;
        collection.signatures.clear();
        self.ask_to_sign(collection.wanted, &Consistency::default(), collection, None)
    }

    fn ask_to_sign(
        &mut self,
        seq: u64,
        read: &Consistency,
        collection: Signatures,
        replica: Option<ReplicaId>,
    ) -> Served {
        let question = Question::Rooms(RoomQuery::Receipt { tenant: self.user.tenant, room: self.room, seq });
        self.ask(NewRead { replica, ..self.read_before(Step::Receipt(collection), question, read) })
    }

    pub(super) fn add_signature(&mut self, mut collection: Signatures, answer: Answer<'_>) -> Served {
        let Answer { head, mut items, .. } = answer;
        let new = Attestation::decode(&mut items).map_err(|_| ErrorCode::Internal)?;
        collection.epoch = Some(head.epoch);
        collection.answers += 1;

        let Signatures { signatures, answers, since, .. } = &mut collection;
        let is_new = signatures
            .iter()
            .all(|old| old.replica != new.replica && (old.seq, old.chain) == (new.seq, new.chain));
        signatures.extend((is_new && new.voters > 0).then_some(new));
        // During a change of membership, replicas disagree on the number.
        let voters = signatures.iter().map(|it| usize::from(it.voters)).max().unwrap_or(0);
        if signatures.len() > voters / 2 {
            let (cluster, shard, epoch) = (self.env.config.cluster, self.upstream.id, head.epoch);
            let Subject { tenant, room, .. } = self.subject();
            return self.reply(&Reply::Receipt(Receipt { cluster, shard, tenant, room, epoch, signatures }));
        }
        let others =
            core::iter::successors(Some(new.replica), |at| Some(self.upstream.session.next_replica(*at)))
                .skip(1);
        let has_signed = |replica: &ReplicaId| signatures.iter().any(|it| it.replica == *replica);
        let next = others.take(self.upstream.session.replicas().len()).find(|replica| !has_signed(replica));
        // An unanswered read moves on by itself, so one answer can stand for a whole round of attempts.
        let (attempts, now) = (ROUNDS * self.upstream.session.replicas().len(), self.env.now.mono);
        let is_overdue =
            now.since(*since.get_or_insert(now)) >= self.env.timeouts.read_retry * attempts as u32;
        if next.is_none() || *answers >= attempts || (is_overdue && !is_new) {
            let cause = "too few replicas are reachable to sign a receipt";
            return Err(Refusal::because(ErrorCode::Behind, cause));
        }
        self.ask_to_sign(new.seq, &Consistency::default(), collection, next)
    }
}
