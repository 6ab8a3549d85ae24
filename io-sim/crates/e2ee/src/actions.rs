//! What honest users do, and what befalls their devices.

use serde_json::json;
use tigerchat_e2ee_core::envelope::{ERASURE, HANDSHAKE};
use tigerchat_e2ee_core::{Command, Draft, Options};

use crate::host::Host;
use crate::link::Network;
use crate::scenario::{Scenario, Suite, USERS};

const HOSTS_MAX: usize = 8;

const OFFLINE_MS: u64 = 1_200;
/// Leaves are updated, and key packages replaced.
const MONTH_MS: u64 = 31 * 86_400_000;
const SET_BACK_MS: u64 = 3_600_000;

impl<S: Suite> Scenario<S> {
    pub(crate) fn act(&mut self, network: &mut dyn Network) -> Option<()> {
        let at = self.pick((0..self.hosts.len()).filter(|at| self.hosts[*at].is_live()).collect())?;
        let (user, until) = (self.hosts[at].user.clone(), self.now + self.below(OFFLINE_MS));
        match self.below(100) {
            0..16 if self.is_hostile => self.attack()?,
            0..52 => self.send(at, 0, false),
            52..62 => {
                let messages = self.hosts[at].store.texts.values().filter(|it| it.seq == it.message);
                let (seq, is_own) = self.pick(messages.map(|it| (it.seq, it.author == user)).collect())?;
                self.send(at, seq, is_own);
            }
            62..69 => {
                let recent = self
                    .backend
                    .log
                    .iter()
                    .rev()
                    .filter(|(_, it)| it["kind"] != HANDSHAKE && it["kind"] != ERASURE)
                    .take(6);
                let seq = self.pick(recent.map(|(seq, _)| *seq).collect())?;
                self.backend.write(None, "erase", json!({"seq": seq}));
            }
            69..74 if !self.is_changing_members => self.change_member(user),
            74..80 => self.hosts[at].crash(network, until),
            80..83 => self.hosts[at].link.close(network, until),
            83..87 => self.hosts[at]
                .link
                .send(network, &json!({"id": u32::MAX, "subscribe": {"room": self.backend.room}})),
            87..90 if self.hosts.len() < HOSTS_MAX => {
                let mut options = Options::default();
                options.link = self.below(2) == 0;
                options.recovery_key = self.recovery_keys.get(&user).filter(|_| !options.link).cloned();
                self.add_host(&user, options);
            }
            90..93 if at >= USERS.len() => {
                let host = &mut self.hosts[at];
                host.is_revoked = true;
                self.ledger.steal(&host.id, &host.store);
                self.command(self.first_device(at), Command::Revoke(self.hosts[at].id.clone()));
            }
            93..97 => self.damage_store(network, at),
            97..99 => {
                self.command(at, Command::Export(self.hosts[at].store.texts.values().cloned().collect()));
            }
            99 => self.leap = if self.leap == 0 { MONTH_MS } else { self.leap - SET_BACK_MS },
            _ => {}
        }
        Some(())
    }

    pub(crate) fn add_host(&mut self, user: &str, mut options: Options) {
        (options.part_bytes, options.approval) = (Some(S::PART_BYTES), self.below(4) == 0);
        self.hosts.push(Host::new(user, options));
    }

    pub(crate) fn send(&mut self, at: usize, parent: u64, is_edit: bool) {
        let draft = self.ledger.draft(
            &self.hosts[at].user,
            Draft { room: self.backend.room.clone(), parent, is_edit, ..Draft::default() },
        );
        self.command(at, Command::Send(draft));
        self.count("drafts");
    }

    fn change_member(&mut self, user: String) {
        self.is_changing_members = true;
        if let Some(absent) = self.users.iter().find(|it| !self.members.contains_key(*it)) {
            return self.backend.write(None, "member_set", json!({"user": absent}));
        }
        self.members.remove(&user);
        self.hosts.iter().filter(|it| it.user == user).for_each(|it| self.ledger.steal(&user, &it.store));
        self.backend.write(None, "member_remove", json!({"user": user}));
    }

    /// Backs up a store, restores one that was backed up, or takes its groups away.
    fn damage_store(&mut self, network: &mut dyn Network, at: usize) {
        let at = self.hosts.iter().position(|it| it.backup.is_some() && it.is_live()).unwrap_or(at);
        let (loses_groups, host) = (self.below(4) == 0, &mut self.hosts[at]);
        if loses_groups {
            host.store.records.retain(|key, _| !key.contains("/group"));
        } else if let Some(backup) = host.backup.take_if(|_| host.commands.is_empty()) {
            // No message is in flight, which the restored device could not know of.
            (host.store, host.was_restored) = (backup, true);
        } else {
            host.backup.get_or_insert_with(|| host.store.clone());
            return;
        }
        host.reads_from = usize::MAX;
        host.crash(network, self.now);
        self.count("damaged stores");
        self.send(at, 0, false);
    }
}
