//! The first user's backup, and the *successor*: a last device of that user, which gets the history by a link or from the backup.

use serde_json::Value;
use tigerchat_e2ee_core::{Call, Cause, Command, Event, Failure, HistoryCommand, Options, Text};

use crate::checkers::{Verdict, history};
use crate::scenario::{Scenario, Suite};

/// The first user's first device, which is never revoked.
const OWNER: usize = 0;

#[derive(Clone, Copy, Default)]
enum Step {
    #[default]
    BackUp,
    AddSuccessor,
    Receive,
    /// The user's other devices read the backup too.
    Share,
    Done,
}

#[derive(Default)]
pub(crate) struct Succession {
    has_backup: bool,
    /// The owner has revoked a device, and has not accepted that for its backup.
    is_paused: bool,
    step: Step,
    pub(crate) successor: Option<usize>,
    is_receiving: bool,
    /// The owner's texts before the successor was added.
    expected: Vec<Text>,
}

impl Succession {
    pub(crate) fn new(seed: u64) -> Self {
        Self { has_backup: !seed.is_multiple_of(3), ..Self::default() }
    }

    pub(crate) fn is_under_way(&self) -> bool {
        !matches!(self.step, Step::BackUp | Step::Done)
    }
}

impl<S: Suite> Scenario<S> {
    fn enable_backup(&mut self, at: usize) {
        self.succession.is_paused &= at != OWNER;
        self.command(at, Command::History(HistoryCommand::EnableBackup { accept_revoked: true }));
    }

    pub(crate) fn force_logout(&mut self, at: usize, logout: Command) {
        self.command(at, Command::History(HistoryCommand::AbandonUploads));
        self.command(at, logout);
    }

    /// It precedes the scenario's own handling of the event.
    pub(crate) fn on_history_event(&mut self, at: usize, event: &Event, takes_actions: bool) {
        let backs_up =
            takes_actions && self.succession.has_backup && self.hosts[at].user == self.hosts[OWNER].user;
        match event {
            Event::LinkCode { code } if self.succession.successor == Some(at) => {
                self.command(OWNER, Command::Link(code.clone()));
            }
            Event::HistoryChanged { status } if self.succession.successor == Some(at) => {
                self.succession.is_receiving = status.receiving;
            }
            Event::Done { id, outcome: Ok(_) } if backs_up => match self.hosts[at].commands.get(id) {
                Some(Command::Describe) => self.enable_backup(at),
                Some(Command::Revoke(_)) => self.succession.is_paused |= at == OWNER,
                _ => {}
            },
            _ => {}
        }
    }

    pub(crate) fn check_backup_call(&self, at: usize, call: &Call) -> Verdict {
        // An older store does not know of the revocation.
        if at == OWNER && self.succession.is_paused && !self.hosts[at].was_restored {
            history::check_paused(&self.suite.crypto(), &self.hosts[at].store, call)?;
        }
        Ok(())
    }

    /// A transfer fails while the cluster does not list its recipient, whose link a fork has lost. So does the transfer of
    /// an older store that has missed the recipient's revocation.
    pub(crate) fn excuses_failed_flush(
        &self,
        at: usize,
        command: Option<&Command>,
        outcome: &Result<Value, Failure>,
    ) -> bool {
        let is_flush = matches!(command, Some(Command::History(HistoryCommand::Flush)));
        let lacks_recipient = outcome.as_ref().is_err_and(|it| it.is(Cause::DeviceUnknown));
        let sender = &self.hosts[at];
        let mut linked = self.hosts.iter().filter(|it| it.user == sender.user && it.options.link);
        let has_lost_link = self.ledger.forks > 0 && linked.clone().any(|it| !it.is_ready);
        let is_awaited = |id: &str| sender.store.sends_history_to(id) && !sender.store.has_revoked(id);
        let has_missed_revocation =
            sender.was_restored && linked.any(|it| it.is_revoked && is_awaited(&it.id));

        let is_excused = is_flush && lacks_recipient && (has_lost_link || has_missed_revocation);
        self.ledger.exceptions().extend(is_excused.then_some("device-lacks-linked-device"));
        is_excused
    }

    /// A logout takes effect only once its device has sent all drafts, which may be during another device's flush. The
    /// application then accepts the revocation, and flushes again. Returns whether it has.
    pub(crate) fn repeat_paused_flush(
        &mut self,
        at: usize,
        command: Option<&Command>,
        outcome: &Result<Value, Failure>,
    ) -> bool {
        let is_flush = matches!(command, Some(Command::History(HistoryCommand::Flush)));
        let is_paused = outcome.as_ref().is_err_and(|it| it.is(Cause::BackupPaused));
        let has_revoked = self.hosts.iter().any(|it| it.is_revoked && it.user == self.hosts[at].user);
        if !(is_flush && is_paused && has_revoked) {
            return false;
        }

        self.enable_backup(at);
        self.command(at, Command::History(HistoryCommand::Flush));
        true
    }

    fn readers_of_backup(&self) -> Vec<usize> {
        let has_key = |at: &usize| self.hosts[*at].is_live() && self.first_device(*at) == OWNER;
        (0..self.hosts.len()).filter(|at| self.succession.has_backup && has_key(at)).collect()
    }

    /// Takes the next step once all commands have ended. Returns whether none is left.
    pub(crate) fn advance_succession(&mut self) -> Verdict<bool> {
        let has_backup = self.succession.has_backup;
        let last = self.hosts.len() - 1;
        self.succession.step = match self.succession.step {
            Step::BackUp => {
                self.succession.expected = self.hosts[OWNER].store.texts.values().cloned().collect();
                if has_backup {
                    self.enable_backup(OWNER);
                    self.command(OWNER, Command::History(HistoryCommand::Flush));
                }
                Step::AddSuccessor
            }
            Step::AddSuccessor => {
                let user = self.hosts[OWNER].user.clone();
                let mut options = Options::default();
                // Answers would mask a missing text.
                options.without_resending = true;
                options.link = !has_backup;
                options.recovery_key = self.recovery_keys.get(&user).filter(|_| has_backup).cloned();
                self.add_host(&user, options);
                self.succession.successor = Some(last + 1);
                Step::Receive
            }
            Step::Receive if self.succession.is_receiving => {
                self.command(last, Command::History(HistoryCommand::Flush));
                Step::Receive
            }
            Step::Receive => {
                history::check_successor(&self.succession.expected, &self.hosts[last].store)?;
                self.count(if has_backup { "histories from a backup" } else { "histories from a link" });
                for at in self.readers_of_backup() {
                    self.enable_backup(at);
                    self.command(at, Command::History(HistoryCommand::Flush));
                }
                Step::Share
            }
            Step::Share => {
                for at in self.readers_of_backup() {
                    history::check_reader(&self.hosts[last].store, &self.hosts[at])?;
                    self.count("devices compared with the backup");
                }
                Step::Done
            }
            Step::Done => return Ok(true),
        };
        Ok(false)
    }
}
