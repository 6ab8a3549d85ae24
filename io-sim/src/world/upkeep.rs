//! The routine frames that a node delays, with the production [`Upkeep`], until they can leave together.

use tigerchat_core::link::Upkeep;
use tigerchat_core::types::Address;
use tigerchat_core::wire::frame::{Command, FrameHeader};
use zerocopy::FromBytes as _;

use crate::world::World;
use crate::world::links::SignedFrame;
use crate::world::network::Place;
use crate::world::process::Bytes;

/// The frames that wait for one machine's links.
#[derive(Default)]
pub(crate) struct Outbox {
    upkeep: Upkeep,
    frames: Vec<Outgoing>,
}

pub(super) struct Outgoing {
    pub(super) from: Place,
    pub(super) to: Address,
    pub(super) command: Command,
    pub(super) bytes: Bytes,
    pub(super) signed: Option<SignedFrame>,
}

impl World<'_> {
    pub(super) fn send_or_delay(&mut self, frame: Outgoing) {
        let host = self.host_of(frame.from);
        let Some(machine) = self.cluster.machines.get(host) else { return self.send_now(frame) };
        let Ok((header, _)) = FrameHeader::read_from_prefix(&frame.bytes) else {
            return self.send_now(frame);
        };

        let needs_outbox = Upkeep::is_routine(&header) || !machine.outbox.frames.is_empty();
        let is_remote =
            || self.route(frame.from, frame.to, &frame.bytes).is_some_and(|to| self.host_of(to) != host);
        let is_queued = needs_outbox && is_remote();
        self.watch_rests(frame.from, &header);
        if !is_queued {
            return self.send_now(frame);
        }

        let outbox = &mut self.cluster.machines[host].outbox;
        outbox.upkeep.on_queued(&header);
        outbox.frames.push(frame);
        self.flush_outbox(host);
    }

    /// Sends a machine's frames if they are due, and otherwise plans the turn that will.
    pub(super) fn flush_outbox(&mut self, host: Place) {
        let Some(outbox) = self.cluster.machines.get_mut(host).map(|machine| &mut machine.outbox) else {
            return;
        };
        if outbox.upkeep.try_flush(self.now) {
            for frame in std::mem::take(&mut outbox.frames) {
                self.send_now(frame);
            }
        } else if let Some(deadline) = outbox.upkeep.deadline() {
            self.plan_turn(host, deadline);
        }
    }

    /// Loses the waiting frames, if this place is the main loop of a machine.
    pub(super) fn drop_outbox(&mut self, place: Place) {
        if let Some(machine) = self.cluster.machines.get_mut(place) {
            machine.outbox = Outbox::default();
        }
    }

    fn send_now(&mut self, frame: Outgoing) {
        self.transmit(frame.from, frame.to, frame.command, frame.bytes, frame.signed);
    }
}
