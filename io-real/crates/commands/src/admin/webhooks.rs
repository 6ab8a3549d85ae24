//! `tigerctl webhooks`. It reads the ledger that a webhook's sender stores in the shard, and leaves its orders there, so it
//! need not reach that edge.

use std::thread::sleep;
use std::time::{Duration, Instant, UNIX_EPOCH};

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::map::SYSTEM;
use tigerchat_core::wire::chat::{Outcome, ROOM_NAME_MAX, RoomEvent};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::rooms::KIND_ROOM;
use tigerchat_core::wire::webhooks::{self, Ledger, Order, Row, State, control_room, webhook_of};
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::object;
use tigerchat_runtime::stdout::printable;

use super::rooms::Source;
use super::{AdminError, Operator, PAUSE, tenant_id};
use crate::cli::{self, ctl};

/// How long a sender has to confirm an order, and how often that is given. Together they outlast a change of sender.
const CONFIRMATION: Duration = Duration::from_secs(3);
const ORDERS_MAX: usize = 6;

pub(crate) fn list(shard: &cli::Shard, args: &ctl::Rooms) -> Result<(), Failure> {
    let (tenant, mut needs_heading, mut has_webhook) = (tenant_id(shard, &args.tenant)?, !args.json, false);
    Operator::on_each(shard, tenant, &mut |operator| {
        Source::new(operator)?.each_room(SYSTEM, &mut |source, room| {
            let Some((_, webhook)) = room.and_then(webhook_of).filter(|(of, _)| *of == tenant) else {
                if std::mem::take(&mut needs_heading) {
                    print_line(["webhook", "room", "seq", "type", "state", "attempts", "status", "time"]);
                }
                return Ok(());
            };
            has_webhook = true;
            let ledger = newest_ledger(source, &control_room(tenant, webhook))?;
            for row in ledger.rows.iter().filter(|row| row.state != State::Behind) {
                print_row(source, webhook, row, row.state.name(), args.json);
            }
            if ledger.unlisted > 0 {
                eprintln!("{} more rooms of webhook {webhook} are failing", ledger.unlisted);
            }
            Ok(())
        })
    })?;
    if !has_webhook {
        eprintln!("tenant {} has no webhook; name another with --tenant", printable(&args.tenant));
    }
    Ok(())
}

pub(crate) fn order(shard: &cli::Shard, args: &ctl::WebhookEvent, is_skip: bool) -> Result<(), Failure> {
    let tenant = tenant_id(shard, &args.of.tenant)?;
    let control = control_room(tenant, &args.webhook);
    let mut source = Source::new(Operator::of_room(shard, tenant, &args.room)?)?;
    let before = newest_ledger(&mut source, &control)?;
    let is_named = |row: &&Row| {
        row.state != State::Behind && *row.room == args.room && row.failure.event.seq == args.seq
    };
    let row = before.rows.iter().find(is_named).ok_or(AdminError::Refused(ErrorCode::WebhookEventUnknown))?;
    let mut after = until_confirmed(&mut source, &control, &Order::new(row, is_skip))?;
    let end = Instant::now() + CONFIRMATION;
    while !is_skip && after.rows.iter().any(|it| it.failure == row.failure) && Instant::now() < end {
        sleep(PAUSE);
        after = newest_ledger(&mut source, &control)?;
    }
    let now = after.rows.iter().find(|it| it.failure.event == row.failure.event);
    print_row(
        &source,
        &args.webhook,
        now.unwrap_or(row),
        now.map_or("done", |it| it.state.name()),
        args.of.json,
    );
    Ok(())
}

/// Returns a ledger from after the sender has taken the order.
fn until_confirmed(source: &mut Source, control: &str, order: &Order<'_>) -> Result<Ledger, AdminError> {
    let mut given = Vec::new();
    while given.len() < ORDERS_MAX {
        let command = order.command(control, u64::from_le_bytes(entropy()));
        // The request opens a link of its own.
        source.session = None;
        given.push(source.operator.until_answered(AdminError::Refused, |operator, session| {
            let reply = operator.request(session, RequestKind::Commands, &command)?;
            let outcome = Outcome::decode(&mut Reader::new(reply.body()))?;
            Ok(outcome.error.map_or(Ok(outcome.seq), Err))
        })?);
        let end = Instant::now() + CONFIRMATION;
        while Instant::now() < end {
            sleep(PAUSE);
            let ledger = newest_ledger(source, control)?;
            if given.contains(&ledger.order) {
                return Ok(ledger);
            }
        }
    }
    Err(AdminError::Refused(ErrorCode::WebhookSenderAbsent))
}

/// It is empty if the webhook is unknown, or retention has left none.
fn newest_ledger(source: &mut Source, control: &str) -> Result<Ledger, AdminError> {
    let room = match (control.len() <= ROOM_NAME_MAX).then(|| source.history(SYSTEM, control, 0, 1)) {
        None | Some(Err(AdminError::NoRoom { .. })) => return Ok(Ledger::default()),
        Some(page) => page?.0,
    };
    let (mut seq, mut first) = (room.head, room.first.max(1));
    while seq >= first {
        let (page, entries) = source.history(SYSTEM, control, seq, 1)?;
        if let Ok(RoomEvent::Message(entry)) = RoomEvent::decode(&mut Reader::new(&entries))
            && entry.kind == KIND_ROOM
        {
            return Ledger::decode(entry.body).ok_or(AdminError::Malformed);
        }
        // A newer ledger may have displaced it.
        (seq, first) = if page.first > seq { (page.head, page.first) } else { (seq - 1, first) };
    }
    Ok(Ledger::default())
}

fn print_row(source: &Source, webhook: &str, row: &Row, state: &str, as_json: bool) {
    let webhooks::Failure { event, attempts, status, .. } = row.failure;
    let time = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_nanos(event.time)).to_string();
    let (room, seq, status) = (&*row.room, event.seq.to_string(), (status > 0).then_some(status));
    if as_json {
        let row = object!({
            "webhook": webhook, "shard": source.operator.cluster.shard.0, "room": room, "epoch": event.epoch.to_string(),
            "seq": seq, "type": event.name(), "time": time, "state": state, "attempts": attempts, "status": status,
        });
        return println!("{row}");
    }
    let status = status.map_or("-".into(), |status| status.to_string());
    print_line([webhook, room, &seq, event.name(), state, &attempts.to_string(), &status, &time]);
}

fn print_line([webhook, room, seq, kind, state, attempts, status, time]: [&str; 8]) {
    let line =
        format!("{webhook:<12} {room:<24} {seq:>8}  {kind:<16} {state:<9} {attempts:>8} {status:>6}  {time}");
    println!("{}", printable(&line));
}
