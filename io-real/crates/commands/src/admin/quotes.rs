//! The erasure of the reports that quote what `tigerchat erase` has erased. They may be on another shard.

use std::thread::sleep;
use std::time::Instant;

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::Withdrawal;
use tigerchat_core::wire::chat::{AnswerHead, Outcome, Query};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::frame::Command;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::error::Failure;

use super::erase::{OPERATOR, Session};
use super::{AdminError, Operator, PAUSE, TIMEOUT};
use crate::cli;

pub(super) fn withdraw(
    args: &cli::Erase,
    tenant: TenantId,
    erased: &[Withdrawal<'_>],
) -> Result<(), Failure> {
    let mut operator = Operator::of_room(&args.shard, tenant, Withdrawal::ROOM)?;
    let advise = |_: &AdminError| eprintln!("note: a report may still quote the text: repeat this command");
    if !operator.retrying(&mut |it| it.may_have_quotes(tenant)).inspect_err(advise)? {
        return Ok(());
    }

    let mut session = None;
    let mut last_op = None;
    for entry in erased {
        let withdrawal = Withdrawal { room: &args.room, now: args.now, bars_late_reports: true, ..*entry };
        let mut step = |it: &mut Operator| it.try_withdraw(tenant, withdrawal, &mut session);
        while let Some(op) = operator.retrying(&mut step).inspect_err(advise)? {
            last_op = Some(op);
        }
    }

    let Some(op) = last_op else { return Ok(()) };
    println!("the reports that quote the erased text are erased as of op {op} of their shard");
    if args.now {
        operator.clear(op, session)?;
    }
    Ok(())
}

impl Operator {
    fn retrying<T>(
        &mut self,
        attempt: &mut dyn FnMut(&mut Self) -> Result<T, AdminError>,
    ) -> Result<T, AdminError> {
        let end = Instant::now() + TIMEOUT;
        loop {
            match attempt(self) {
                Ok(done) => return Ok(done),
                Err(why) if why.is_final() => return Err(why),
                Err(why) if Instant::now() >= end => return Err(why.timed_out()),
                Err(_) => sleep(PAUSE),
            }
        }
    }

    /// Erases one report and returns the op, or `None` if no report is left.
    fn try_withdraw(
        &mut self,
        tenant: TenantId,
        withdrawal: Withdrawal<'_>,
        kept: &mut Option<Session>,
    ) -> Result<Option<u64>, AdminError> {
        let mut session = kept.take().map_or_else(|| self.open(), Ok)?;
        let command = Withdrawal { salt: entropy(), ..withdrawal }.command(tenant, OPERATOR);
        let reply = self.request(&mut session, RequestKind::Commands, &command)?;
        let outcome = Outcome::decode(&mut Reader::new(reply.body())).map_err(|_| AdminError::Malformed)?;
        *kept = Some(session);

        if outcome.error == Some(ErrorCode::TooManyErasures) {
            self.drive(kept);
        }
        match outcome.error {
            Some(error) => Err(AdminError::Busy(error)),
            None => Ok((!Withdrawal::is_complete(&outcome)).then_some(outcome.op)),
        }
    }

    /// Its query needs no permit, so a tenant without reports gets no further entry in the audit log.
    fn may_have_quotes(&mut self, tenant: TenantId) -> Result<bool, AdminError> {
        if self.current()?.release < Withdrawal::RELEASE {
            return Ok(false);
        }

        let mut query = Vec::new();
        Query::Retention { tenant, room: Withdrawal::ROOM }.encode(&mut query).expect("a Vec is never full");
        let mut session = self.connect()?;
        let answer = self.exchange(&mut session, Command::Query, &query, Command::Answer)?;
        let head = AnswerHead::decode(&mut Reader::new(answer.body())).map_err(|_| AdminError::Malformed)?;
        Ok(head.error != Some(ErrorCode::RoomUnknown))
    }
}
