//! An operator's actions: checked, recorded, and only then carried out or permitted.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::clock;
use tigerchat_runtime::crypto::signing::PublicKey;

use super::client::{Remote, each};
use super::on_loop::Filter;
use super::protocol::{LOOK_EVERY, LOOKS, NodeStatus, Refusal, Request};
use super::service::authorize;
use super::{Control, drain, locked};
use crate::audit::line::{LOSS_ACKNOWLEDGED, OPERATOR, OPERATOR_REFUSED};
use crate::audit::statement::{Action, SignedStatement};
use crate::config::nodes::Node;

/// Bytes of a statement, which a real command stays far below.
const STATEMENT_MAX: usize = 4096;
const DRAIN_MAX: Duration = Duration::from_secs(3_600);

impl Control {
    pub(super) fn act(
        &self,
        signed: SignedStatement,
        caller: &Node,
        key: &PublicKey,
        progress: &mut dyn FnMut(Value) -> bool,
    ) -> Result<Value, Refusal> {
        self.check_statement(&signed, caller, key)?;
        let action = &signed.statement.action;
        authorize(caller, action.commands()).map_err(|refusal| self.refuse(&signed, refusal))?;
        if action.changes_members() && self.directory()?.is_some() {
            return Err(self.refuse(&signed, Refusal::placed_by_directory()));
        }
        self.carry_out(signed, key, progress)
    }

    /// Carries out an action that its caller may take.
    fn carry_out(
        &self,
        signed: SignedStatement,
        key: &PublicKey,
        progress: &mut dyn FnMut(Value) -> bool,
    ) -> Result<Value, Refusal> {
        match signed.statement.action.clone() {
            Action::Drain { over_ms, force } => self.drain(&signed, Duration::from_millis(over_ms), force),
            Action::Undrain => self.undrain(&signed),
            Action::ClockConfirm { step_ms } => self.confirm_clock(&signed, step_ms),
            Action::ClockReset => self.reset_clock(&signed),
            Action::AcknowledgeLoss { .. } => self.acknowledge_loss(&signed),
            Action::Connections { tenant, user } => {
                self.record(&signed)?;
                self.list_connections(&Filter { tenant, user }, progress)
            }
            Action::Disconnect { tenant, user } => {
                self.record(&signed)?;
                self.disconnect(&Filter { tenant: Some(tenant), user: Some(user) })
            }
            Action::Replace { node, replica, .. } => {
                self.record(&signed)?;
                self.assign(&[(node, replica)].into()).map(|()| Value::Null)
            }
            Action::Backup { name } => self.back_up(&signed, &name, progress),
            Action::BackupDirectory { name, without } => self.back_up_directory(&signed, &name, &without),
            Action::BackupFetch => self.send_backup(&signed, progress),
            Action::SurvivorFetch { file } => self.send_survivor(&signed, &file, progress),
            Action::BackupUpload { .. } => self.record(&signed).map(|()| Value::Null),
            Action::StoreList => self.list_store(&signed, progress),
            Action::StoreTakeOver { origin } => self.take_over_store(&signed, origin),
            Action::StoreRemove { objects } => self.remove_objects(&signed, &objects, progress),
            Action::KeyPrepare => self.prepare_key(&signed),
            Action::KeySwitch => self.switch_key(&signed),
            Action::AwaitUpgrade => self.await_upgrade(),
            Action::Recover { order, directory } => self.recover(&signed, order, directory.as_deref()),
            Action::LostExport { file, fork, entries } => {
                self.send_witness(&signed, &file, fork, entries, progress)
            }
            Action::LostSettle { file } => self.settle_witness(&signed, &file),
            Action::RegionExport { replica } => self.send_lost(&signed, replica, progress),
            Action::CreateDirectory
            | Action::TenantKeys { .. }
            | Action::PeerAdd { .. }
            | Action::PeerRemove { .. }
            | Action::NodeKeys { .. }
            | Action::ShardAdd { .. }
            | Action::ShardRemove { .. }
            | Action::TenantCreate { .. }
            | Action::NodeAdd { .. }
            | Action::NodeRemove { .. }
            | Action::RegionAdd { .. }
            | Action::TenantSplit { .. }
            | Action::TenantSplitCancel { .. }
            | Action::RegionRemove { .. }
            | Action::RegionSwitch { .. }
            | Action::RegionPromote { .. }
            | Action::RegionRejoin { .. }
            | Action::Rebalance { .. } => self.change_directory(&signed),
            _ => self.require_shard(&signed).and_then(|()| self.permit(signed, key)),
        }
    }

    fn acknowledge_loss(&self, signed: &SignedStatement) -> Result<Value, Refusal> {
        self.commit_action(LOSS_ACKNOWLEDGED, json!(signed)).map(|()| Value::Null)
    }

    fn confirm_clock(&self, signed: &SignedStatement, step_ms: i64) -> Result<Value, Refusal> {
        self.record(signed)?;
        clock::confirm(step_ms).map(|()| Value::Null).map_err(Refusal::failed)
    }

    fn reset_clock(&self, signed: &SignedStatement) -> Result<Value, Refusal> {
        self.record(signed)?;
        clock::locked().reset_shards();
        Ok(Value::Null)
    }

    fn undrain(&self, signed: &SignedStatement) -> Result<Value, Refusal> {
        let _draining = locked(&self.draining);
        self.record(signed)?;
        let is_done = self.on_loop(|turn| turn.undrain())?;
        is_done.then_some(Value::Null).ok_or_else(|| Refusal::failed("the node is stopping"))
    }

    fn check_statement(
        &self,
        signed: &SignedStatement,
        caller: &Node,
        key: &PublicKey,
    ) -> Result<(), Refusal> {
        let config = &self.current().config;
        let is_own = signed.statement.operator == caller.name && signed.key == key.to_string();
        if !is_own || !signed.is_signed_for(&config.cluster.to_string(), &config.node.name) {
            return Err(Refusal::new(
                ErrorCode::SignatureWrong,
                "expected the caller's signature for this node",
            ));
        }
        if json!(signed).to_string().len() > STATEMENT_MAX {
            return Err(Refusal::failed(format!("expected arguments of at most {STATEMENT_MAX} bytes")));
        }
        Ok(())
    }

    pub(super) fn record(&self, signed: &SignedStatement) -> Result<(), Refusal> {
        self.commit_action(OPERATOR, json!(signed))
    }

    pub(super) fn refuse(&self, signed: &SignedStatement, refusal: Refusal) -> Refusal {
        let mut data = json!(signed);
        data["refusal"] = json!(refusal.message);
        // The refusal stands whether or not it can be recorded.
        let _ = self.commit_action(OPERATOR_REFUSED, data);
        refusal
    }

    /// A command that knows no directory would act on shard 1, and report success for a tenant or room that is elsewhere.
    pub(super) fn require_shard(&self, signed: &SignedStatement) -> Result<(), Refusal> {
        if signed.statement.shard.is_some() || self.directory()?.is_none() {
            return Ok(());
        }
        let cause =
            "the cluster has a directory, and the command names no shard: repeat it with a current tigerctl";
        Err(self.refuse(signed, Refusal::failed(cause)))
    }

    fn permit(&self, signed: SignedStatement, key: &PublicKey) -> Result<Value, Refusal> {
        if !locked(&self.permits).has(&signed, Instant::now()) {
            self.record(&signed)?;
            let mut permits = locked(&self.permits);
            // A reload during the write may have taken the right away.
            let caller = self.owner(key).ok_or_else(|| Refusal::failed("the key was removed"))?;
            authorize(&caller, signed.statement.action.commands())?;
            permits.add(signed, Instant::now());
        }
        Ok(Value::Null)
    }

    fn drain(&self, signed: &SignedStatement, over: Duration, force: bool) -> Result<Value, Refusal> {
        let _draining = locked(&self.draining);
        self.intends_drain.store(true, Ordering::SeqCst);
        let result = self.check_and_drain(signed, over.min(DRAIN_MAX), force);
        self.intends_drain.store(false, Ordering::SeqCst);
        result.map(|()| Value::Null)
    }

    fn check_and_drain(&self, signed: &SignedStatement, over: Duration, force: bool) -> Result<(), Refusal> {
        let current = self.current();
        let mut others =
            Remote::all(&current.config, &current.credentials, |node| node.name != current.config.node.name);
        let has_directory = self.directory()?.is_some();
        let (check, mut looks): (fn(&_, &[_]) -> _, _) =
            if has_directory { (drain::check_shards, LOOKS) } else { (drain::check, 1) };
        let (own, others, checked) = loop {
            let answers = each(&mut others, |other| other.ask::<NodeStatus>(&Request::Status).ok());
            let (own, others) = (self.status()?, answers.into_iter().flatten().collect::<Vec<_>>());
            let checked = check(&own, &others);
            looks -= 1;
            if checked.is_ok() || force || looks == 0 {
                break (own, others, checked);
            }
            std::thread::sleep(LOOK_EVERY);
        };
        if let (Err(cause), false) = (checked, force) {
            let cause = format!("{cause}: see `tigerctl status`, or give --force");
            return Err(self.refuse(signed, Refusal::new(ErrorCode::DrainUnsafe, cause)));
        }
        self.record(signed)?;
        // With a directory, the agent chooses for each shard.
        let successors = if has_directory { Vec::new() } else { drain::successors(&own, &others) };
        self.on_loop(move |turn| turn.drain(over, successors))
    }

    /// Sends a page at a time, so that neither the loop nor the memory depends on the number of connections.
    fn list_connections(
        &self,
        filter: &Filter,
        progress: &mut dyn FnMut(Value) -> bool,
    ) -> Result<Value, Refusal> {
        let mut next = Some(0);
        while let Some(first) = next {
            let filter = filter.clone();
            let (page, after) = self.on_loop(move |turn| turn.connections(first, &filter))?;
            next = after;
            if !progress(json!(page)) {
                break;
            }
        }
        Ok(Value::Null)
    }

    pub fn disconnect(&self, filter: &Filter) -> Result<Value, Refusal> {
        let (mut next, mut closed) = (Some(0), 0);
        while let Some(first) = next {
            let filter = filter.clone();
            let (count, after) = self.on_loop(move |turn| turn.disconnect(first, &filter))?;
            (next, closed) = (after, closed + count);
        }
        Ok(json!(closed))
    }
}
