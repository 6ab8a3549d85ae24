//! The verdicts on a room's lost erasures, settings and deletion, from what the room has got since the fork.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde_json::Value;

use super::{Order, Planner, Unreadable, Verdict};
use crate::chat::lost::{LostChange, LostKind};
use crate::shard::lineage::ForkPoint;
use crate::types::ShardId;
use crate::wire::chat::{Erase, JSON, KIND_MESSAGE, Key, MessageEvent, Publish, Query};
use crate::wire::codec::Malformed;
use crate::wire::global::Entry;
use crate::wire::people::repair::{
    FITS, OPERATOR, REPEATED, Repair, RepairQuery, Standing, admin_command, is_repeat, take,
};
use crate::wire::rooms::{
    Action, Asker, Change, Guard, KIND_MEMBER, KIND_ROOM, Settings, Subject, Variant,
    encode_operators_erasure,
};

pub(super) const GONE: Verdict = Verdict::LeftOut("the room has been deleted since");
pub(super) const IMMUTABLE: Verdict = Verdict::LeftOut("the room has become immutable");

/// The shard takes an erasure under its entry's author for that user's own, and would check their rights.
const OTHER_OPERATOR: &str = "cluster-operator";
const PAGE: u64 = 200;

/// A lost change, and its room as it is now.
#[derive(Clone, Copy)]
pub(super) struct Case<'a> {
    pub(super) change: &'a LostChange,
    pub(super) fork: ForkPoint,
    pub(super) shard: ShardId,
    pub(super) now: Standing,
}

/// What a room has got since the fork.
#[derive(Default)]
pub(super) struct Newer {
    /// The changes of members and settings.
    pub(super) decisions: Vec<Decision>,
    /// The ids and sequences of a global room's entries. Some may be lost ones that a peer has returned.
    ids: Vec<([u8; 16], u64)>,
    /// Retention may have removed some of it.
    pub(super) is_partial: bool,
}

pub(super) struct Decision {
    pub(super) author: String,
    pub(super) body: Value,
    /// Its stamp, if it came from a peer.
    imported: Option<u64>,
    /// This procedure has made it, perhaps from a file that lacks later changes.
    is_repeated: bool,
}

impl Decision {
    /// Whether it has set a field after a lost change. A peer also returns the entries from before that change.
    pub(super) fn overrules(&self, change: &LostChange, field: &str) -> bool {
        !self.is_repeated
            && self.body.get(field).is_some()
            && self.imported.is_none_or(|stamp| stamp > change.time)
    }
}

const AWAITS_PEER: &str = "a peer may still return it. Once the relays have caught up, give --skip waiting";

fn awaits_peer() -> Verdict {
    Verdict::Waits(AWAITS_PEER.into())
}

impl Verdict {
    /// Whether it waits only for something that a global room's peer may never have received.
    #[must_use]
    pub fn awaits_peer(&self) -> bool {
        matches!(self, Self::Waits(cause) if cause == AWAITS_PEER)
    }
}

impl Planner<'_> {
    pub(super) fn case<'c>(
        &mut self,
        fork: ForkPoint,
        change: &'c LostChange,
    ) -> Result<Option<Case<'c>>, Unreadable> {
        let Subject { tenant, room, user } = change.subject();
        let shard = self.map.shard_of(tenant, room).ok_or(Malformed)?;
        let answer = self.ask(shard, tenant, RepairQuery::Standing { room, user })?;
        if answer.head.count == 0 {
            return Ok(None);
        }
        Ok(Some(Case { change, fork, shard, now: take(&mut answer.items())? }))
    }

    pub(super) fn judge_in_room(
        &mut self,
        fork: ForkPoint,
        change: &LostChange,
    ) -> Result<Verdict, Unreadable> {
        let is_same = |case: &Case<'_>| change.id.is_some() || case.now.epoch == change.epoch;
        let Some(case) = self.case(fork, change)?.filter(is_same) else {
            return Ok(match change.kind {
                _ if change.id.is_some() && change.epoch > fork.op => awaits_peer(),
                LostKind::DeleteRoom | LostKind::Cut | LostKind::Erase | LostKind::RemoveFiles => {
                    Verdict::InForce
                }
                _ => GONE,
            });
        };

        let mut seq = change.number;
        if let Some(id) = change.id {
            if change.kind == LostKind::DeleteRoom {
                let advice = "this global room began after the fork. If a peer has returned it, delete it. Then skip this";
                return Ok(Verdict::Waits(advice.into()));
            }
            let Some(returned) = self.newer(case)?.ids.iter().find(|it| it.0 == id) else {
                return Ok(awaits_peer());
            };
            seq = returned.1;
        }

        match change.kind {
            LostKind::Erase => self.judge_erasure(case, seq),
            LostKind::RemoveFiles => self.judge_files(case, seq),
            LostKind::Retention if case.now.is_immutable > 0 => Ok(Verdict::InForce),
            LostKind::Retention => self.judge_retention(change, &[case.shard]),
            LostKind::Ban | LostKind::Remove | LostKind::Mute | LostKind::Role
                if case.now.may_moderate > 0 =>
            {
                self.judge_member(case)
            }
            _ if case.now.is_home == 0 => Ok(Verdict::LeftOut("its home region decides")),
            LostKind::DeleteRoom | LostKind::Cut => self.judge_deletion(case),
            LostKind::RetainBytes | LostKind::RetainUntilRead | LostKind::Immutable => {
                self.judge_setting(case)
            }
            _ => Err(Malformed.into()),
        }
    }

    /// Visits those of a room's entries from `from` to `last` that retention has left.
    pub(super) fn visit(
        &mut self,
        case: Case<'_>,
        mut from: u64,
        last: u64,
        visit: &mut dyn FnMut(&mut Self, &Entry<'_>),
    ) -> Result<(), Unreadable> {
        let Subject { tenant, room, .. } = case.change.subject();
        while (1..=last.min(case.now.head.get())).contains(&from) {
            let mut query = Vec::new();
            let limit = (last - from + 1).min(PAGE) as u32;
            Asker::TRUSTED.encode(&mut query).expect(FITS);
            Query::History { tenant, room, from, limit }.encode(&mut query).expect(FITS);

            let answer = self.read(case.shard, &query)?;
            let mut items = answer.items();
            from = answer.head.first.max(from + 1);
            while !items.is_empty() {
                let entry = Entry::decode(&mut items)?;
                from = from.max(entry.seq + 1);
                visit(self, &entry);
            }
        }
        Ok(())
    }

    /// The last sequence for which a condition holds that holds for all earlier entries too.
    fn last_where(&mut self, case: Case<'_>, holds: &dyn Fn(&Entry<'_>) -> bool) -> Result<u64, Unreadable> {
        let mut low = case.now.first.get().saturating_sub(1);
        let mut high = case.now.head.get();
        while low < high {
            let middle = (low + high).div_ceil(2);
            let mut does_hold = true;
            self.visit(case, middle, middle, &mut |_, entry| does_hold = holds(entry))?;
            if does_hold { low = middle } else { high = middle - 1 }
        }
        Ok(low)
    }

    pub(super) fn newer(&mut self, case: Case<'_>) -> Result<&Newer, Unreadable> {
        if let Some(newer) = self.newer.take() {
            return Ok(self.newer.insert(newer));
        }

        let shared = self.last_where(case, &|entry| entry.op <= case.fork.op)?;
        let is_partial = (1..case.now.first.get()).contains(&shared);
        let mut newer = Newer { is_partial, ..Newer::default() };
        self.visit(case, shared + 1, case.now.head.get(), &mut |_, entry| {
            let id = entry.origin.map(|(it, _)| it.id.to_bytes());
            newer.ids.extend(id.map(|id| (id, entry.seq)));

            let imported = entry.origin.filter(|_| id == Some(entry.key.0)).map(|(it, _)| it.id.stamp());
            if [KIND_MEMBER, KIND_ROOM].contains(&entry.kind) && !case.fork.has_kept(entry.op, entry.time) {
                let body = serde_json::from_slice(entry.body).unwrap_or_default();
                let is_repeated = is_repeat(entry.key);
                newer.decisions.push(Decision { author: entry.author.into(), body, imported, is_repeated });
            }
        })?;
        Ok(self.newer.insert(newer))
    }

    /// A key without a time, because a long plan may outlast one that has a time.
    pub(super) fn new_key(&mut self) -> Key {
        let mut key = Key::opaque(&format!("{:x}", u128::from_le_bytes(self.shards.random())));
        key.0[size_of::<Key>() - REPEATED.len()..].copy_from_slice(&REPEATED);
        key
    }

    /// The verdict that adds an entry to the room.
    pub(super) fn append(&mut self, case: Case<'_>, author: &str, change: Change<'_>, body: &str) -> Verdict {
        let entry = Publish {
            tenant: case.change.tenant,
            room: &case.change.room,
            user: author,
            key: self.new_key(),
            kind: change.kind(),
            parent: 0,
            expect_seq: None,
            salt: self.shards.random(),
            content_type: JSON,
            body: body.as_bytes(),
        };
        let guard = Guard { epoch: Some(case.now.epoch.get()), ..Guard::default() };
        Verdict::command(case.shard, admin_command(Action::Entry(entry, change), Some(guard)))
    }

    fn erasure(&mut self, case: Case<'_>, entry: &MessageEvent<'_>) -> Vec<u8> {
        let MessageEvent { tenant, room, seq, author, key: of, .. } = *entry;
        let user = if author == OPERATOR { OTHER_OPERATOR } else { OPERATOR };
        let epoch = case.now.epoch.get();
        let key = self.new_key();
        let erase =
            Erase { tenant, room, user, key, epoch, seq, author, of, salt: self.shards.random(), now: false };

        // A lost withdrawal is repeated on its own, as the erasure of a report.
        let variant = (!self.held.contains(&case.shard)).then_some(Variant::WithdrawsQuotes);
        let mut command = Vec::new();
        encode_operators_erasure(erase, Some(entry), variant, &mut command).expect(FITS);
        command
    }

    fn judge_erasure(&mut self, case: Case<'_>, seq: u64) -> Result<Verdict, Unreadable> {
        let Case { change, fork, .. } = case;
        let mut verdict = Verdict::InForce;
        self.visit(case, seq, seq, &mut |planner, entry| {
            // The sequence of a lost entry may belong to another entry now.
            let has_key =
                entry.op <= fork.last_kept && change.key == Some(entry.key) && entry.author == change.user;
            let is_same = change.id.is_some() || entry.op <= fork.op || entry.time == change.time || has_key;
            if is_same && entry.erased.is_none() {
                let command = planner.erasure(case, entry);
                verdict =
                    if case.now.is_immutable > 0 { IMMUTABLE } else { Verdict::command(case.shard, command) };
            }
        })?;
        Ok(verdict)
    }

    fn judge_deletion(&mut self, case: Case<'_>) -> Result<Verdict, Unreadable> {
        const KEPT: &str = "kept for its new entries, without the older ones: check its members and bans";

        let Case { change, fork, shard, now } = case;
        if now.is_immutable > 0 {
            return Ok(IMMUTABLE);
        }

        let subject = Subject { user: OPERATOR, ..change.subject() };
        let mut through = self.last_where(case, &|entry| fork.has_kept(entry.op, entry.time))?;
        if change.kind == LostKind::Cut {
            through = through.min(change.number);
        } else if now.first.get() > now.head.get() && now.last_time.get() > fork.time {
            // All entries have expired, also those from after the fork.
            return Ok(Verdict::LeftOut("the room has been used since: check its members and bans"));
        } else if now.head == through {
            let guard = Guard { epoch: Some(change.epoch), head: Some(through), ..Guard::default() };
            return Ok(Verdict::command(
                shard,
                admin_command(Action::Delete(subject, change.epoch), Some(guard)),
            ));
        }

        let mut orders = Vec::new();
        if now.is_global > 0 || self.held.contains(&shard) {
            // Only erasures reach the room's other copies, and release 3 has no cut.
            self.visit(case, now.first.get(), through, &mut |planner, entry| {
                if [KIND_MESSAGE, KIND_ROOM].contains(&entry.kind) && entry.erased.is_none() {
                    orders.push(Order::Command { shard, command: planner.erasure(case, entry) });
                }
            })?;
        } else if now.first <= through {
            orders.push(Order::Command {
                shard,
                command: Repair::Cut { epoch: change.epoch, through }.command(subject),
            });
        }
        Ok(if orders.is_empty() { Verdict::InForce } else { Verdict::Repeat { orders, note: KEPT } })
    }

    fn judge_setting(&mut self, case: Case<'_>) -> Result<Verdict, Unreadable> {
        let LostChange { kind, number, .. } = *case.change;
        let bytes = case.now.retain_bytes.get();
        let mut settings = Settings::default();
        let value = match kind {
            _ if case.now.is_immutable > 0 => return Ok(Verdict::InForce),
            LostKind::RetainBytes if number == bytes => return Ok(Verdict::InForce),
            LostKind::RetainUntilRead if number == u64::from(case.now.retains_until_read) => {
                return Ok(Verdict::InForce);
            }
            LostKind::RetainBytes if bytes > 0 && (number == 0 || number > bytes) => {
                settings.retain_bytes = Some(number);
                format!(r#""{number}""#)
            }
            LostKind::RetainUntilRead if number == 0 => {
                settings.retain_until_read = Some(false);
                "false".into()
            }
            LostKind::Immutable => {
                settings.is_immutable = true;
                "true".into()
            }
            // A tighter limit would remove entries that were written since.
            _ => return Ok(Verdict::Report),
        };

        let field = kind.name();
        if self.newer(case)?.decisions.iter().any(|it| it.overrules(case.change, field)) {
            return Ok(Verdict::SET_SINCE);
        }
        Ok(self.append(case, OPERATOR, Change::Update(settings), &format!(r#"{{"{field}":{value}}}"#)))
    }
}
