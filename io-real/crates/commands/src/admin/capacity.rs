//! `tigerchat capacity`: shows the sizes of a running shard's tables and its limit on edges, and raises them.
//!
//! Invariant: the output is read from the primary after any change. A change sets absolute sizes, so it is safe to
//! retry.

use std::thread::sleep;
use std::time::Instant;

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::ShardId;
use tigerchat_core::vsr::edges::limit::{EdgeUsage, RaiseEdges};
use tigerchat_core::wire::chat::{AnswerHead, Outcome};
use tigerchat_core::wire::codec::{Malformed, Reader};
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::frame::Command;
use tigerchat_core::wire::rooms::{Action, Capacity, Context, RoomCommand, RoomQuery};
use tigerchat_core::wire::shares::Share;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::json::object_of;
use tigerchat_runtime::net::error::LinkError;
use tigerchat_runtime::object;

use super::{AdminError, Operator, PAUSE, TIMEOUT};
use crate::cli;

pub(crate) fn run(args: &cli::Capacity) -> Result<(), Failure> {
    let mut operator = Operator::on(&args.shard, ShardId(args.which.number))?;
    // This comes first, because raising a table takes a free session.
    if let Some(edges) = args.edges {
        operator.raise_edges(edges)?;
    }
    if let Some(sizes) = wanted(args) {
        operator.require_rooms_release()?;
        operator.grow(sizes)?;
    }

    let (tables, shares) = operator.capacity()?;
    let edges = operator.current()?.edges.map(|it| ("edges", (it.used.into(), it.limit.into())));
    let [sizes, used] = tables.map(Capacity::to_array);
    let rows = Capacity::NAMES.into_iter().zip(used.into_iter().zip(sizes)).chain(edges);

    if args.json {
        let tables =
            rows.map(|(name, (used, size))| (name.to_owned(), object!({"used": used, "size": size})));
        let mut all = object_of(tables);
        for Share { tenant, resource, used, limit, .. } in shares {
            all["tenants"][tenant.0.to_string()][resource.name()] =
                object!({"used": used, "share": (limit > 0).then_some(limit)});
        }
        println!("{all}");
    } else {
        println!("{:<12} {:>10} {:>10}", "table", "used", "size");
        rows.for_each(|(name, (used, size))| println!("{name:<12} {used:>10} {size:>10}"));
        if operator.cluster.has_directory() {
            eprintln!("This is shard {}. Name another with --shard.", args.which.number);
        }
        if !shares.is_empty() {
            println!("\n{:<10} {:<8} {:>14} {:>14}", "tenant", "resource", "used", "share");
        }
        for Share { tenant, resource, used, limit, .. } in shares {
            let limit = if limit > 0 { limit.to_string() } else { "-".into() };
            println!("{:<10} {:<8} {used:>14} {limit:>14}", tenant.0, resource.name());
        }
    }
    Ok(())
}

/// The sizes to raise, if there are any. The others are zero.
pub(crate) fn wanted(args: &cli::Capacity) -> Option<Capacity> {
    let wanted =
        [args.rooms, args.members, args.keys, args.threads, args.present, args.annotations, args.revocations];
    wanted.iter().any(Option::is_some).then(|| Capacity::from_array(wanted.map(Option::unwrap_or_default)))
}

impl Operator {
    /// A replica that does not run release 2 would not answer its commands at all.
    pub(super) fn require_rooms_release(&mut self) -> Result<(), AdminError> {
        if self.capacity()?.0[0].members == 0 {
            Err(AdminError::Refused(ErrorCode::UpgradePending))
        } else {
            Ok(())
        }
    }

    /// The sizes of the tables, their use, and the tenants' shares.
    fn capacity(&mut self) -> Result<([Capacity; 2], Vec<Share>), AdminError> {
        let mut query = Vec::new();
        RoomQuery::Capacity.encode(&mut query).expect("a Vec is never full");

        // A query needs no session, and all may be in use.
        let mut unregistered = self.connect().ok();
        self.until_answered_in(&mut unregistered, AdminError::Refused, |operator, session| {
            let answer = operator.exchange(session, Command::Query, &query, Command::Answer)?;
            let mut reader = Reader::new(answer.body());
            let mut decode = || match AnswerHead::decode(&mut reader)?.error {
                Some(ErrorCode::Malformed) => Ok(Err(ErrorCode::Unsupported)),
                Some(error) => Ok(Err(error)),
                None => {
                    let tables = [Capacity::decode(&mut reader)?, Capacity::decode(&mut reader)?];
                    Ok(Ok((tables, std::iter::from_fn(|| Share::decode(&mut reader).ok()).collect())))
                }
            };
            decode().map_err(|Malformed| AdminError::Malformed)
        })
    }

    /// Repeats the request until the primary has executed it.
    fn raise_edges(&mut self, wanted: u16) -> Result<(), AdminError> {
        let mut answer = self.current()?;
        // An earlier binary would not answer the request at all.
        if answer.is_primary && answer.edges.is_none() {
            return Err(AdminError::Refused(ErrorCode::UpgradePending));
        }

        let end = Instant::now() + TIMEOUT;
        while Instant::now() < end {
            answer = self.ask_all(Some((0, &RaiseEdges(wanted).encode()))).unwrap_or(answer);
            if let Some(refusal @ LinkError::Refused(_)) = self.failures.remove(&answer.primary) {
                return Err(refusal.into());
            }

            match (answer.error, answer.edges) {
                (None, Some(usage)) if usage.limit == wanted => return Ok(()),
                (Some(ErrorCode::CapacityInvalid), Some(EdgeUsage { limit, ceiling, .. })) => {
                    return Err(AdminError::EdgeLimit { limit, ceiling, found: wanted });
                }
                (Some(error), _) if !error.entry().temporary => return Err(AdminError::Refused(error)),
                _ => sleep(PAUSE),
            }
        }
        Err(answer.error.map_or(AdminError::NoPrimary, AdminError::Busy).timed_out())
    }

    fn grow(&mut self, sizes: Capacity) -> Result<(), AdminError> {
        let mut commands = Vec::new();
        let command = RoomCommand { context: Context::default(), action: Action::Grow(sizes) };
        command.encode(&mut commands).expect("a Vec is never full");
        self.until_answered(AdminError::Refused, |operator, session| {
            let reply = operator.request(session, RequestKind::Commands, &commands)?;
            let outcome =
                Outcome::decode(&mut Reader::new(reply.body())).map_err(|_| AdminError::Malformed)?;
            Ok(outcome.error.map_or(Ok(()), Err))
        })
    }
}
