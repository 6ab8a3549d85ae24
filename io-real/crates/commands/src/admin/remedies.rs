//! Repeats the erasures, bans and revocations that a promotion has lost.

use serde_json::Value;
use tigerchat_core::chat::lost::{Circumstances, Remedy, RemedyKind};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::{ShardId, TenantId};
use tigerchat_core::wire::chat::{AnswerHead, Key, Outcome, Query, RoomEvent};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::rooms::Subject;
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
    Some(Remedy { kind, subject, epoch: line["epoch"].as_u64()?, number: line["number"].as_u64()? })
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
    for line in lines {
        let remedy = parse(line).ok_or(AdminError::Malformed)?;
        let Subject { tenant, room, user } = remedy.subject;
        let refusal = if remedy.kind == RemedyKind::Erase {
            let target = Target { tenant, room, epoch: Some(remedy.epoch), is_range: false, now: false };
            operator.erase(target, remedy.number, &mut session)?.err().map(|it| it.error)
        } else {
            operator.reapply(remedy, fork, &mut session)?
        };
        let what = match (remedy.kind, user) {
            (RemedyKind::Erase, _) => format!("entry {} of room {room}", remedy.number),
            (RemedyKind::DeleteRoom, _) => room.into(),
            (_, "") => "all users".into(),
            _ if user.starts_with(char::is_control) => "a user with a long name".into(),
            _ if room.is_empty() => user.into(),
            _ => format!("{user} in room {room}"),
        };
        let result = match refusal {
            None => "done".into(),
            Some(ErrorCode::ExpectationFailed) => {
                "left out, because it has new entries: delete it yourself if you want to".into()
            }
            Some(error) => format!("left out: {} {}", error.code(), error.entry().message),
        };
        println!(
            "{}",
            printable(&format!("  {} {what} of tenant {}: {result}", remedy.kind.name(), tenant.0))
        );
    }
    Ok(())
}

impl Operator {
    fn reapply(
        &mut self,
        mut remedy: Remedy<'_>,
        fork: u64,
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
            if remedy.kind == RemedyKind::DeleteRoom {
                remedy.number = operator.entry_at(session, remedy.subject, 1)?.0;
                if operator.entry_at(session, remedy.subject, remedy.number)?.1 > fork {
                    return Ok(Ok(Some(ErrorCode::ExpectationFailed)));
                }
            }
            let Some(command) = remedy.encode(given) else { return Ok(Ok(None)) };
            let reply = operator.request(session, RequestKind::Commands, &command)?;
            let error =
                Outcome::decode(&mut Reader::new(reply.body())).map_err(|_| AdminError::Malformed)?.error;
            Ok(error.filter(|it| it.entry().temporary).map_or(Ok(error), Err))
        })
    }

    /// A room's head, and the op of one of its entries, or zero.
    fn entry_at(
        &mut self,
        session: &mut Session,
        Subject { tenant, room, .. }: Subject<'_>,
        from: u64,
    ) -> Result<(u64, u64), AdminError> {
        let mut query = Vec::new();
        Query::History { tenant, room, from, limit: 1 }
            .encode(&mut query)
            .map_err(|_| AdminError::Malformed)?;
        let answer = self.read_room(session, &query)?;
        let mut reader = Reader::new(answer.body());
        let head = AnswerHead::decode(&mut reader).map_err(|_| AdminError::Malformed)?.head;
        Ok((
            head,
            if let Ok(RoomEvent::Message(entry)) = RoomEvent::decode(&mut reader) { entry.op } else { 0 },
        ))
    }
}
