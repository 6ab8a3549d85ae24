//! `tigerctl rooms` and `tail`. Both only read, so they register no session and add nothing to the shard's log.

use std::thread::sleep;
use std::time::{Duration, Instant, UNIX_EPOCH};

use data_encoding::BASE64;
use serde_json::json;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::chat::{AnswerHead, MessageEvent, Query, ROOM_NAME_MAX, RoomEvent};
use tigerchat_core::wire::codec::{Malformed, Reader};
use tigerchat_core::wire::rooms::{Asker, RoomInfo, RoomQuery};
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::object;
use tigerchat_runtime::stdout::printable;

use super::erase::Session;
use super::{AdminError, Operator, PAUSE, TIMEOUT, tenant_id};
use crate::chat::json;
use crate::cli::{self, ctl};

/// Entries in one answer.
const PAGE: u32 = 100;
/// The time between two looks at the end of a room.
const FOLLOW_EVERY: Duration = Duration::from_millis(200);
/// The names of the kinds of entries, from 1.
const KINDS: [&str; 6] = ["message", "erasure", "edit", "reaction", "member", "room"];

/// A link to the primary that follows it through view changes.
pub(super) struct Source {
    pub(super) operator: Operator,
    pub(super) session: Option<Session>,
}

type Visit<'a> = dyn FnMut(&mut Source, Option<&str>) -> Result<(), AdminError> + 'a;

impl From<Malformed> for AdminError {
    fn from(_: Malformed) -> Self {
        Self::Malformed
    }
}

impl Source {
    pub(super) fn new(mut operator: Operator) -> Result<Self, AdminError> {
        operator.current()?;
        Ok(Self { operator, session: None })
    }

    /// The head of the answer, which may hold a permanent error, and its items.
    pub(super) fn ask(&mut self, query: &[u8]) -> Result<(AnswerHead, Vec<u8>), AdminError> {
        let end = Instant::now() + TIMEOUT;
        loop {
            let error = match self.ask_once(query) {
                Ok((AnswerHead { error: Some(error), .. }, _)) if error.entry().temporary => {
                    AdminError::Busy(error)
                }
                Err(error) if !error.is_final() => error,
                done => return done,
            };
            if Instant::now() >= end {
                return Err(error.timed_out());
            }
            sleep(PAUSE);
        }
    }

    fn ask_once(&mut self, query: &[u8]) -> Result<(AnswerHead, Vec<u8>), AdminError> {
        let mut session = self.session.take().map_or_else(|| self.operator.connect(), Ok)?;
        let answer = self.operator.read_room(&mut session, query)?;
        self.session = Some(session);
        let mut reader = Reader::new(answer.body());
        Ok((AnswerHead::decode(&mut reader)?, reader.rest().into()))
    }

    fn query(&mut self, query: RoomQuery<'_>) -> Result<(AnswerHead, Vec<u8>), AdminError> {
        let mut bytes = Vec::new();
        Asker::TRUSTED
            .encode(&mut bytes)
            .and_then(|()| query.encode(&mut bytes))
            .expect("a Vec is never full");
        self.ask(&bytes)
    }

    /// Visits a tenant's rooms that have entries, and `None` at the start of each page.
    pub(super) fn each_room(&mut self, tenant: TenantId, visit: &mut Visit<'_>) -> Result<(), AdminError> {
        let mut next = Some(0);
        while let Some(from) = next {
            let (page, names) = self.query(RoomQuery::Changed { tenant, since: 0, from })?;
            page.error.map_or(Ok(()), |error| Err(AdminError::Refused(error)))?;
            visit(self, None)?;
            let mut names = Reader::new(&names);
            for _ in 0..page.count {
                visit(self, Some(names.short_str()?))?;
            }
            next = page.more.then_some(page.thread[0] as u32);
        }
        Ok(())
    }

    pub(super) fn history(
        &mut self,
        tenant: TenantId,
        room: &str,
        from: u64,
        limit: u32,
    ) -> Result<(AnswerHead, Vec<u8>), AdminError> {
        let mut bytes = Vec::new();
        Query::History { tenant, room, from, limit }.encode(&mut bytes).expect("the name is short");
        match self.ask(&bytes)? {
            (AnswerHead { error: Some(error), .. }, _) if error != ErrorCode::PositionGone => {
                Err(AdminError::in_room(error, tenant.0, room))
            }
            page => Ok(page),
        }
    }
}

pub(crate) fn list(shard: &cli::Shard, args: &ctl::Rooms) -> Result<(), Failure> {
    let (tenant, mut needs_heading) = (tenant_id(shard, &args.tenant)?, !args.json);
    Operator::on_each(shard, tenant, &mut |operator| {
        Source::new(operator)?.each_room(tenant, &mut |source, room| {
            if std::mem::take(&mut needs_heading) {
                println!("{:<32} {:<8} {:>10} {:>10}  title", "room", "kind", "first", "head");
            }
            room.map_or(Ok(()), |room| print_room(source, tenant, room, args.json))
        })
    })
}

fn print_room(source: &mut Source, tenant: TenantId, room: &str, as_json: bool) -> Result<(), AdminError> {
    let (AnswerHead { error, epoch, first, head, .. }, info) =
        source.query(RoomQuery::Info { tenant, room })?;
    match error {
        // It was deleted meanwhile.
        Some(ErrorCode::RoomUnknown) => return Ok(()),
        Some(error) => return Err(AdminError::Refused(error)),
        None => {}
    }
    let info = RoomInfo::decode(&mut Reader::new(&info))?;
    let (kind, title) = (info.kind.name(), info.settings.title.unwrap_or_default());
    if as_json {
        let [epoch, first, head] = [epoch, first, head].map(|number| number.to_string());
        let shard = source.operator.cluster.shard.0;
        let row = object!({"room": room, "shard": shard, "kind": kind, "title": title, "epoch": epoch, "first": first, "head": head});
        println!("{}", json::line(&row, None));
    } else {
        println!("{}", printable(format!("{room:<32} {kind:<8} {first:>10} {head:>10}  {title}").trim_end()));
    }
    Ok(())
}

pub(crate) fn tail(shard: &cli::Shard, args: &ctl::Tail) -> Result<(), Failure> {
    let (tenant, room) = (tenant_id(shard, &args.tenant)?, args.room.as_str());
    if room.len() > ROOM_NAME_MAX {
        return Err(AdminError::Refused(ErrorCode::RoomNameInvalid).into());
    }
    let mut source = Source::new(Operator::of_room(shard, tenant, room)?)?;
    let (start, _) = source.history(tenant, room, 0, 1)?;
    let mut next = (start.head + 1).saturating_sub(args.last).max(start.first);
    while !args.no_follow || next <= start.head {
        let (page, entries) = source.history(tenant, room, next, PAGE)?;
        if page.epoch != start.epoch && page.error.is_none() {
            return Err(AdminError::in_room(ErrorCode::RoomUnknown, tenant.0, room).into());
        }
        // Retention may have passed us.
        next = next.max(page.first);
        let mut entries = Reader::new(&entries);
        for _ in 0..page.count {
            if let RoomEvent::Message(entry) = RoomEvent::decode(&mut entries).map_err(AdminError::from)? {
                println!("{}", describe(&entry, args.json));
                next = entry.seq + 1;
            }
        }
        if !page.more && (!args.no_follow || page.count == 0) {
            sleep(FOLLOW_EVERY);
        }
    }
    Ok(())
}

fn describe(entry: &MessageEvent<'_>, as_json: bool) -> String {
    let MessageEvent { seq, author, content_type, parent, .. } = *entry;
    let time = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_nanos(entry.time)).to_string();
    let kind = KINDS.get(usize::from(entry.kind).wrapping_sub(1)).unwrap_or(&"unknown");
    let (text, is_erased) = (std::str::from_utf8(entry.body).ok(), entry.erased.is_some());
    if as_json {
        let mut value = object!({
            "seq": seq.to_string(), "time": time, "author": author, "kind": kind, "parent": parent.to_string(),
            "content_type": content_type, "erased": is_erased,
        });
        match text {
            Some(text) => value["body"] = json!(text),
            None => value["body_base64"] = json!(BASE64.encode(entry.body)),
        }
        return json::line(&value, None);
    }
    let body = match text {
        _ if is_erased => "(erased)".into(),
        Some(text) => text.into(),
        None => format!("({} bytes of {content_type})", entry.body.len()),
    };
    printable(&format!("#{seq} {time} {kind} {author}: {body}"))
}
