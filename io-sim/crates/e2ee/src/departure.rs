//! The *departure*, with which some runs on the test bed end: all devices but one are lost, and two new devices ask the survivor.
//!
//! One is the first device of the *invitee*, a member whom every message has left out. The other has a user's recovery key.

use tigerchat_e2ee_core::Options;

use crate::host::Source;
use crate::link::Network;
use crate::scenario::{Scenario, Suite};

pub(crate) const INVITEE: &str = "invitee";

impl<S: Suite> Scenario<S> {
    pub(crate) fn depart(&mut self, network: &mut dyn Network) {
        // The successor has only copies, even of the entries that it was reading when they arrived.
        let successor = self.succession.successor.expect("it precedes the audit");
        self.hosts[successor].store.sources.values_mut().for_each(|it| *it = Source::Copied);

        let live = (0..self.hosts.len()).filter(|at| self.hosts[*at].is_live()).collect();
        let survivor = self.pick(live).filter(|_| self.below(2) == 0).unwrap_or(successor);
        for (at, host) in self.hosts.iter_mut().enumerate() {
            host.is_ready = at == survivor;
            if at == survivor {
                host.options.without_resending = false;
                host.crash(network, self.now);
            } else {
                host.has_stopped = true;
                host.commands.clear();
                host.link.close(network, u64::MAX);
            }
        }

        let others = self.users.iter().filter(|it| **it != self.hosts[survivor].user).cloned().collect();
        let user = self.pick(others).expect("there are several users");
        let mut options = Options::default();
        options.recovery_key = self.recovery_keys.get(&user).cloned();
        self.add_host(&user, options);

        self.members.insert(INVITEE.into(), 0);
        self.add_host(INVITEE, Options::default());
        self.count("departures");
    }
}
