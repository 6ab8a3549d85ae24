//! What honest users do, and what befalls their devices.

use serde_json::json;
use tigerchat_e2ee_core::envelope::{ERASURE, HANDSHAKE};
use tigerchat_e2ee_core::{Command, Draft, Options};

use crate::host::{Backup, Host};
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
            16..22 if self.has_older_stores => self.put_back_store(network, at),
            22..25 if self.ledger.revoked_store().is_some() => self.ask_as_thief()?,
            0..16 if self.is_hostile => self.attack()?,
            49..52 if !self.is_changing_members => self.change_rights(&user),
            37..46 => self.send_with_new_key(at),
            46..49 => self.retry_one_key()?,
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
            69..74 if !self.is_changing_members => self.change_member(&user),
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
                // A device that revokes itself logs out.
                let revoker = if self.below(3) == 0 { at } else { self.first_device(at) };
                self.command(revoker, Command::Revoke(self.hosts[at].id.clone()));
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
        options.label = (self.below(2) == 0).then(|| "phone".into());
        let mut host = Host::new(user, options, self.ledger.forks);
        // The first devices may be ready before the room exists, and a fork may have lost the room or the member.
        let is_added_later = self.hosts.len() >= USERS.len();
        host.must_announce = is_added_later && self.ledger.forks == 0 && self.members.contains_key(user);
        self.hosts.push(host);
    }

    pub(crate) fn send(&mut self, at: usize, parent: u64, is_edit: bool) {
        let draft = self.draft(at, Draft { parent, is_edit, ..Draft::default() });
        self.command(at, Command::Send(draft));
    }

    /// Gives a draft its room and its body, and records it.
    pub(crate) fn draft(&mut self, at: usize, draft: Draft) -> Draft {
        self.ledger.note_sender(&self.hosts[at]);
        let draft = self.ledger.draft(&self.hosts[at], Draft { room: self.backend.room.clone(), ..draft });
        self.ledger.note_parent(&self.hosts[at], &draft);
        self.count("drafts");
        draft
    }

    /// Backs up a store, restores one that was backed up, or takes its groups away.
    fn damage_store(&mut self, network: &mut dyn Network, at: usize) {
        let at = self.host_with_backup().unwrap_or(at);
        if self.below(4) == 0 {
            self.hosts[at].store.records.retain(|key, _| !key.contains("/group"));
        } else if self.hosts[at].backup.is_some() && self.hosts[at].commands.is_empty() {
            // No message is in flight, which the restored device could not know of.
            self.restore_store(at);
        } else {
            return self.back_up_store(at);
        }

        self.hosts[at].absences.on_damaged_store(self.ledger.drafts.len());
        self.hosts[at].crash(network, self.now);
        self.count("damaged stores");
        self.send(at, 0, false);
    }

    /// Backs up a store, or restores one whatever its device is doing. The device must still get every message.
    fn put_back_store(&mut self, network: &mut dyn Network, at: usize) {
        let Some(at) = self.host_with_backup() else { return self.back_up_store(at) };
        self.restore_store(at);
        self.hosts[at].absences.on_damaged_store(self.ledger.drafts.len());
        self.hosts[at].crash(network, self.now);
        self.count("older stores");
    }

    fn host_with_backup(&self) -> Option<usize> {
        self.hosts.iter().position(|it| it.backup.is_some() && it.is_live())
    }

    fn back_up_store(&mut self, at: usize) {
        let Host { backup, store, commands, .. } = &mut self.hosts[at];
        backup.get_or_insert_with(|| Backup {
            store: store.clone(),
            commands: commands.values().cloned().collect(),
        });
    }

    fn restore_store(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        let backup = host.backup.take().expect("the caller has checked");
        host.store = backup.store;
        host.was_restored = true;
        self.ledger.on_interrupted(backup.commands.iter());
        self.ledger.on_older_store(backup.commands.iter().chain(host.commands.values()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ModelCrypto;

    struct Offline;

    impl Network for Offline {
        fn open(&mut self) -> u64 {
            0
        }

        fn send(&mut self, _: u64, _: String) {}

        fn receive(&mut self, _: u64) -> Option<Option<String>> {
            Some(None)
        }

        fn close(&mut self, _: u64) {}
    }

    #[test]
    fn an_older_store_lacks_later_records() {
        let mut scenario = Scenario::new(ModelCrypto::new(1), 1);
        scenario.hosts[0].is_ready = true;
        for key in ["earlier", "later"] {
            scenario.hosts[0].store.records.insert(key.into(), String::new());
            scenario.put_back_store(&mut Offline, 0);
        }

        assert_eq!(Vec::from_iter(scenario.hosts[0].store.records.keys()), ["earlier"]);
    }
}
