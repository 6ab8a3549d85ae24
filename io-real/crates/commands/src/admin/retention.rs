//! `tigerchat retention`: shows and sets the retention rules of a room or a tenant.
//!
//! Invariant: the output is read from the primary, after any change, so it shows the rules in force. A change sets
//! absolute values, so it is safe to retry.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Instant;

use serde_json::{Value, json};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::chat::{AnswerHead, Command as ChatCommand, Outcome, Query};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::retention::{FOREVER, INHERITED, PeerProgress, Policy, Retain, Retained};
use tigerchat_node::retention::{InvalidRule, age_text};
use tigerchat_runtime::error::{Failure, numbered};
use tigerchat_runtime::object;

use super::cluster::tenant_id;
use super::erase::Session;
use super::peers::decode_peers;
use super::{AdminError, Operator, PAUSE, TIMEOUT};
use crate::cli;

/// The author of the change.
const OPERATOR: &str = "operator";

/// One shard's answer.
struct ShardRules {
    shard: u32,
    head: AnswerHead,
    retained: Retained,
    peers: Vec<PeerProgress>,
}

pub(crate) fn run(command: &cli::RetentionCommand) -> Result<(), Failure> {
    match command {
        cli::RetentionCommand::Set(args) => set(args),
        cli::RetentionCommand::Show(args) => {
            apply_and_show(tenant_id(&args.shard, &args.tenant)?, args, None)
        }
    }
}

fn set(args: &cli::RetentionSet) -> Result<(), Failure> {
    if args.messages.is_none() && args.age.is_none() {
        return Err(InvalidRule::Neither.into());
    }
    let tenant = tenant_id(&args.of.shard, &args.of.tenant)?;
    let retain = Retain {
        tenant,
        room: args.of.room.as_deref().unwrap_or(""),
        user: OPERATOR,
        messages: args.messages.map(|count| count.0),
        age_s: args.age.map(|age| age.0),
    };
    let mut commands = Vec::new();
    ChatCommand::Retain(retain).encode(&mut commands).expect("a Vec is never full");
    apply_and_show(tenant, &args.of, Some(&commands))
}

/// Applies the change, if there is one, and reads the result. Each of a tenant's shards has a copy of its default.
fn apply(
    tenant: TenantId,
    args: &cli::RetentionOf,
    change: Option<&[u8]>,
) -> Result<Vec<ShardRules>, Failure> {
    let mut found = Vec::new();
    let mut work = |mut operator: Operator| {
        change.map_or(Ok(()), |commands| operator.retain(tenant, args, commands))?;
        found.push(operator.retained(tenant, args)?);
        Ok(())
    };
    match &args.room {
        Some(room) => work(Operator::of_room(&args.shard, tenant, room)?)?,
        None => Operator::on_each(&args.shard, tenant, &mut work)?,
    }
    Ok(found)
}

fn apply_and_show(tenant: TenantId, args: &cli::RetentionOf, change: Option<&[u8]>) -> Result<(), Failure> {
    let found = apply(tenant, args, change)?;
    let mut held = BTreeMap::<String, u64>::new();
    for peer in found.iter().flat_map(|shard| &shard.peers).filter(|peer| peer.held > 0) {
        *held.entry(peer.region.clone()).or_default() += peer.held;
    }

    let ShardRules { shard: first, head, retained, .. } = &found[0];
    if args.json {
        let mut value = as_json(tenant, args, head, retained);
        for (region, count) in held {
            value["held_for"][region] = json!(count);
        }
        println!("{value}");
    } else {
        print!("{}", as_text(args, head, retained));
        for (region, count) in held {
            println!(
                "{count} expired entries are kept until region {region} has them: repair its relay, or detach it"
            );
        }
    }

    let differs = found.iter().find(|other| other.retained.tenant != retained.tenant);
    Ok(differs.map_or(Ok(()), |other| Err(Differs { first: *first, other: other.shard }))?)
}

#[derive(Debug, thiserror::Error)]
#[error("{}", numbered(ErrorCode::ControlFailed, format_args!(
    "these are the rules of shard {first}, and shard {other} has others: run `retention set` with --messages and --age")))]
struct Differs {
    first: u32,
    other: u32,
}

fn as_json(tenant: TenantId, args: &cli::RetentionOf, head: &AnswerHead, retained: &Retained) -> Value {
    let rule = |rule: u32| match rule {
        INHERITED => Value::Null,
        FOREVER => json!("forever"),
        limit => json!(limit),
    };
    let policy = |policy: Policy| object!({"messages": rule(policy.messages), "age_s": rule(policy.age_s)});
    let mut value = object!({
        "tenant": tenant.0,
        "effective": policy(retained.effective()),
        "of_tenant": policy(retained.tenant),
        "of_shard": policy(retained.shard),
        "late_s": retained.late_s,
        "clock_s": retained.clock_s,
    });
    if let Some(room) = &args.room {
        value["room"] = json!(room);
        value["of_room"] = policy(retained.room);
        value["first"] = json!(head.first.to_string());
        value["head"] = json!(head.head.to_string());
    }
    value
}

fn as_text(args: &cli::RetentionOf, head: &AnswerHead, retained: &Retained) -> String {
    let rule = |rule: u32, limit: String| match rule {
        INHERITED => "-".to_owned(),
        FOREVER => "forever".to_owned(),
        _ => limit,
    };
    let line = |what: &str, policy: Policy| {
        let messages = rule(policy.messages, policy.messages.to_string());
        format!("{what:<10} messages {messages:<10} age {}\n", rule(policy.age_s, age_text(policy.age_s)))
    };
    let mut text = String::new();
    if args.room.is_some() {
        text += &line("room", retained.room);
    }
    text += &line("tenant", retained.tenant);
    text += &line("format", retained.shard);
    let Policy { messages, age_s } = retained.effective();
    let or_forever = |rule| if rule == INHERITED { FOREVER } else { rule };
    text += &line("in force", Policy { messages: or_forever(messages), age_s: or_forever(age_s) });
    if retained.late_s > 0 {
        text += &format!("an expired message may be served for up to {} longer\n", age_text(retained.late_s));
    }
    if args.room.is_some() {
        let AnswerHead { first, head, .. } = head;
        text += &match head.saturating_add(1).saturating_sub(*first) {
            0 => format!("history is empty; the next message is {first}\n"),
            count => format!("history: {count} messages, {first} to {head}\n"),
        };
    }
    text
}

impl Operator {
    fn retain(
        &mut self,
        tenant: TenantId,
        args: &cli::RetentionOf,
        commands: &[u8],
    ) -> Result<(), AdminError> {
        self.with_retries(tenant, args, |operator, session| {
            let reply = operator.request(session, RequestKind::Commands, commands)?;
            Ok(Outcome::decode(&mut Reader::new(reply.body()))?.error.map_or(Ok(()), Err))
        })
    }

    fn retained(&mut self, tenant: TenantId, args: &cli::RetentionOf) -> Result<ShardRules, AdminError> {
        let (room, mut query) = (args.room.as_deref().unwrap_or(""), Vec::new());
        Query::Retention { tenant, room }.encode(&mut query).expect("a Vec is never full");
        self.with_retries(tenant, args, |operator, session| {
            let answer = operator.read_room(session, &query)?;
            let mut reader = Reader::new(answer.body());
            let head = AnswerHead::decode(&mut reader)?;
            if let Some(error) = head.error {
                return Ok(Err(error));
            }
            let retained = Retained::decode(&mut reader)?;
            let peers = decode_peers(&head, &mut reader)?;
            Ok(Ok(ShardRules { shard: operator.cluster.shard.0, head, retained, peers }))
        })
    }

    /// Runs `once` in a session with the primary, until it succeeds, is refused permanently, or time runs out.
    fn with_retries<T>(
        &mut self,
        tenant: TenantId,
        of: &cli::RetentionOf,
        once: impl FnMut(&mut Self, &mut Session) -> Result<Result<T, ErrorCode>, AdminError>,
    ) -> Result<T, AdminError> {
        self.until_answered(
            |error| AdminError::in_room(error, tenant.0, of.room.as_deref().unwrap_or("")),
            once,
        )
    }

    /// The same, with `refused` to describe a permanent refusal.
    pub(super) fn until_answered<T>(
        &mut self,
        refused: impl Fn(ErrorCode) -> AdminError,
        once: impl FnMut(&mut Self, &mut Session) -> Result<Result<T, ErrorCode>, AdminError>,
    ) -> Result<T, AdminError> {
        self.until_answered_in(&mut None, refused, once)
    }

    /// The same in a session that is kept for as long as it answers.
    pub(super) fn until_answered_in<T>(
        &mut self,
        kept: &mut Option<Session>,
        refused: impl Fn(ErrorCode) -> AdminError,
        mut once: impl FnMut(&mut Self, &mut Session) -> Result<Result<T, ErrorCode>, AdminError>,
    ) -> Result<T, AdminError> {
        let (end, mut last) = (Instant::now() + TIMEOUT, AdminError::NoPrimary);
        while Instant::now() < end {
            let session = kept.take().map_or_else(|| self.open(), Ok);
            match session.and_then(|mut session| once(self, &mut session).inspect(|_| *kept = Some(session)))
            {
                Ok(Ok(done)) => return Ok(done),
                Ok(Err(error)) if !error.entry().temporary => return Err(refused(error)),
                Ok(Err(error)) => last = AdminError::Busy(error),
                Err(why) if why.is_final() => return Err(why),
                Err(why) => last = why,
            }
            sleep(PAUSE);
        }
        Err(last.timed_out())
    }
}
