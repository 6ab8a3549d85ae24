//! Repeats the erasures, bans and revocations that a promotion has lost.

use serde_json::Value;
use tigerchat_core::chat::lost::{Circumstances, Remedy, RemedyKind, next_entry};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::{ShardId, TenantId};
use tigerchat_core::wire::chat::{AnswerHead, Key, MessageEvent, Outcome, Query};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::rooms::{KIND_MEMBER, Subject};
use tigerchat_runtime::clock::system_time;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::stdout::printable;

use super::erase::{Session, Target};
use super::revoke::KEEP_S;
use super::{AdminError, Cluster, Operator};
use crate::cli;

fn parse(line: &Value) -> Option<Remedy<'_>> {
    let (kind, tenant) =
        (RemedyKind::ALL.into_iter().find(|it| line["reapply"] == it.name())?, line["tenant"].as_u64()?);
    let subject = Subject {
        tenant: TenantId(tenant.try_into().ok()?),
        room: line["room"].as_str()?,
        user: line["user"].as_str()?,
    };
    let id = line["id"].as_str().map(|id| u128::from_str_radix(id, 16)).transpose().ok()?;
    Some(Remedy {
        returned: id.map(|id| Key(id.to_be_bytes())),
        kind,
        subject,
        epoch: line["epoch"].as_u64()?,
        number: line["number"].as_u64()?,
    })
}

/// Prints each one's result. One that the shard refuses is no failure: its room may be gone, or have become immutable.
pub(crate) fn apply(
    cluster: &cli::Shard,
    (shard, fork): (ShardId, u64),
    lines: &[Value],
) -> Result<(), Failure> {
    if lines.is_empty() {
        return Ok(());
    }
    let (mut operator, mut session) = (Operator::new(Cluster::new(cluster)?.select(shard)?), None);
    let mut returned = Returned::default();
    for line in lines {
        let mut remedy = parse(line).ok_or(AdminError::Malformed)?;
        let Subject { tenant, room, user } = remedy.subject;
        if remedy.returned.is_some() && returned.room != (tenant.0, room) {
            returned = operator.until_answered_in(&mut session, AdminError::Refused, |it, session| {
                it.returned(session, remedy, fork).map(Ok)
            })?;
        }
        let result = match returned.locate(&mut remedy) {
            Ok(()) => operator.decide(remedy, fork, &mut session)?,
            Err(advice) => advice,
        };
        let what = match (remedy.kind, user) {
            (RemedyKind::Erase, _) if remedy.returned.is_some() => format!("a lost entry of room {room}"),
            (RemedyKind::Erase, _) => format!("entry {} of room {room}", remedy.number),
            (RemedyKind::DeleteRoom, _) => room.into(),
            (_, "") => "all users".into(),
            _ if user.starts_with(char::is_control) => "a user with a long name".into(),
            _ if room.is_empty() => user.into(),
            _ => format!("{user} in room {room}"),
        };
        println!(
            "{}",
            printable(&format!("  {} {what} of tenant {}: {result}", remedy.kind.name(), tenant.0))
        );
    }
    Ok(())
}

/// The ids and sequences of the entries that a global room has imported since the fork.
#[derive(Default)]
struct Returned<'a> {
    room: (u32, &'a str),
    epoch: u64,
    entries: Vec<(Key, u64)>,
}

impl Returned<'_> {
    /// Gives a remedy the numbers that its entry has now, or tells the operator what is left to do.
    fn locate(&self, remedy: &mut Remedy<'_>) -> Result<(), String> {
        let Some(id) = remedy.returned else { return Ok(()) };
        match self.entries.iter().find(|it| it.0 == id) {
            Some(&(_, seq)) if remedy.kind == RemedyKind::Erase => {
                (remedy.epoch, remedy.number) = (self.epoch, seq);
            }
            Some(_) => remedy.epoch = self.epoch,
            None if remedy.kind == RemedyKind::DeleteRoom => {
                return Err(
                    "NOT DONE: this global room began after the fork. Delete it if a peer has returned it"
                        .into(),
                );
            }
            None => {
                return Err(format!(
                    "NOT DONE: repeat it if a peer returns the entry whose origin.id is {:032x}",
                    u128::from_be_bytes(id.0)
                ));
            }
        }
        Ok(())
    }
}

/// What a room has got since the fork.
#[derive(Default)]
struct Newer {
    head: u64,
    /// The last sequence from before the fork.
    shared: u64,
    /// Somebody else has since set what the remedy would.
    is_overruled: bool,
}

fn overrules(entry: &MessageEvent<'_>, Remedy { kind, subject, .. }: Remedy<'_>) -> bool {
    let setting = if kind == RemedyKind::Mute { "muted" } else { "role" };
    entry.kind == KIND_MEMBER
        && entry.author != subject.user
        && serde_json::from_slice::<Value>(entry.body)
            .is_ok_and(|it| it["user"] == subject.user && it.get(setting).is_some())
}

impl Operator {
    /// Returns the result in words.
    fn decide(
        &mut self,
        remedy: Remedy<'_>,
        fork: u64,
        session: &mut Option<Session>,
    ) -> Result<String, AdminError> {
        let Subject { tenant, room, .. } = remedy.subject;
        let target = Target { tenant, room, epoch: Some(remedy.epoch), is_range: false, now: false };
        let Newer { head, shared, is_overruled } = if remedy.kind == RemedyKind::Erase || room.is_empty() {
            Newer::default()
        } else {
            self.until_answered_in(session, AdminError::Refused, |it, session| {
                it.newer(session, remedy, fork).map(Ok)
            })?
        };
        let refusal = match remedy.kind {
            _ if is_overruled => return Ok("left out, because it has been set again since".into()),
            RemedyKind::Erase => self.erase(target, remedy.number, session)?.err().map(|it| it.error),
            RemedyKind::DeleteRoom if head > shared => {
                let mut erased = 0;
                for seq in 1..=shared {
                    erased += u64::from(self.erase(target, seq, session)?.is_ok());
                }
                return Ok(format!(
                    "kept for its new entries, with {erased} of {shared} older ones erased: check its members and bans"
                ));
            }
            RemedyKind::DeleteRoom => self.reapply(Remedy { number: head, ..remedy }, session)?,
            _ => self.reapply(remedy, session)?,
        };
        Ok(match refusal {
            None => "done".into(),
            Some(error @ ErrorCode::ExpectationFailed) => return Err(AdminError::Refused(error)),
            Some(ErrorCode::EpochMismatch) => "left out, because the room has been deleted since".into(),
            Some(ErrorCode::NotHome) => "left out, because its home region decides".into(),
            Some(error) => format!("left out: {} {}", error.code(), error.entry().message),
        })
    }

    fn reapply(
        &mut self,
        remedy: Remedy<'_>,
        session: &mut Option<Session>,
    ) -> Result<Option<ErrorCode>, AdminError> {
        let shards = self.cluster.shards_of(remedy.subject.tenant).map_or(1, |it| it.len() as u16);
        let given = Circumstances {
            key: Key::new(system_time().as_millis() as u64, entropy()),
            salt: entropy(),
            shards,
            keep_s: KEEP_S,
        };
        self.until_answered_in(session, AdminError::Refused, |operator, session| {
            let Some(command) = remedy.encode(given) else { return Ok(Ok(None)) };
            let reply = operator.request(session, RequestKind::Commands, &command)?;
            let error =
                Outcome::decode(&mut Reader::new(reply.body())).map_err(|_| AdminError::Malformed)?.error;
            Ok(error.filter(|it| it.entry().temporary).map_or(Ok(error), Err))
        })
    }

    fn newer(&mut self, session: &mut Session, remedy: Remedy<'_>, fork: u64) -> Result<Newer, AdminError> {
        let head = self.page(session, remedy.subject, (1, 1), &mut |_, _| ())?;
        let (mut shared, mut most) = (0, head);
        while shared < most {
            let (middle, mut op) = ((shared + most).div_ceil(2), 0);
            self.page(session, remedy.subject, (middle, 1), &mut |it, _| op = it.op)?;
            if op <= fork { shared = middle } else { most = middle - 1 }
        }
        let (mut read, mut is_overruled) = (shared, false);
        while read < head && !is_overruled && !remedy.subject.user.is_empty() {
            read += 1;
            self.page(session, remedy.subject, (read, 100), &mut |it, is_imported| {
                read = it.seq;
                is_overruled |= !is_imported && overrules(it, remedy);
            })?;
        }
        Ok(Newer { head, shared, is_overruled })
    }

    fn returned<'a>(
        &mut self,
        session: &mut Session,
        remedy: Remedy<'a>,
        fork: u64,
    ) -> Result<Returned<'a>, AdminError> {
        let Newer { head, shared: mut read, .. } = self.newer(session, remedy, fork)?;
        let mut found =
            Returned { room: (remedy.subject.tenant.0, remedy.subject.room), ..Returned::default() };
        while read < head {
            read += 1;
            self.page(session, remedy.subject, (read, 100), &mut |it, is_imported| {
                (read, found.epoch) = (it.seq, it.epoch);
                found.entries.extend(is_imported.then_some((it.key, it.seq)));
            })?;
        }
        Ok(found)
    }

    /// Visits some of a room's entries, each with whether it was imported, and returns its head.
    fn page(
        &mut self,
        session: &mut Session,
        Subject { tenant, room, .. }: Subject<'_>,
        (from, limit): (u64, u8),
        visit: &mut dyn FnMut(&MessageEvent<'_>, bool),
    ) -> Result<u64, AdminError> {
        let mut query = Vec::new();
        Query::History { tenant, room, from, limit: limit.into() }
            .encode(&mut query)
            .map_err(|_| AdminError::Malformed)?;
        let answer = self.read_room(session, &query)?;
        let mut reader = Reader::new(answer.body());
        let head = AnswerHead::decode(&mut reader).map_err(|_| AdminError::Malformed)?.head;
        while let Some((entry, is_imported)) = next_entry(&mut reader) {
            visit(&entry, is_imported);
        }
        Ok(head)
    }
}
