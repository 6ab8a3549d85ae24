//! The keeper of a client that stores nothing but its outbox. It only keeps the owners' writes apart.

use tigerchat_protocol::client::Session;

use super::Ledger;
use super::owner::{Owner, Stamp};
use crate::shared::{Keeper, Listeners, Turn};
use crate::{Change, QueuedWrite, Ticket};

/// Its client writes only after the first connection.
#[derive(Debug)]
pub(crate) struct BareKeeper {
    /// The owners of the saved writes, until the first connection.
    saved: Vec<(Ticket, Owner)>,
    /// `None` until the first connection.
    stamp: Option<Stamp>,
}

impl BareKeeper {
    /// Takes the stamps off the saved writes.
    pub(crate) fn open(saved: &mut [QueuedWrite]) -> Self {
        let owners =
            saved.iter_mut().filter_map(|write| Some((write.ticket, Stamp::take_from(write)?.owner)));
        Self { saved: owners.collect(), stamp: None }
    }
}

impl Keeper for BareKeeper {
    fn ledger(&mut self) -> &mut Ledger {
        unreachable!("a bare client has no views and no failed writes")
    }

    /// The session has all saved writes, and so knows their tickets.
    fn last_ticket(&self) -> Ticket {
        Ticket(0)
    }

    fn check_owner(&mut self, session: &mut Session) {
        if self.stamp.is_some() || !session.is_connected() {
            return;
        }

        let owner = Owner::of(session);
        for (ticket, writer) in std::mem::take(&mut self.saved) {
            if !owner.may_be(&writer) {
                session.disown(ticket);
            }
        }
        self.stamp = Some(Stamp { owner, replaces: None });
    }

    fn record(&mut self, turn: &mut Turn, _: &Listeners) {
        let Some(stamp) = &self.stamp else { return };
        for change in &mut turn.batch.changes {
            if let Change::Save(write) = change {
                stamp.add_to(write);
            }
        }
    }

    fn announce(&mut self, _: &Listeners) {}
}
