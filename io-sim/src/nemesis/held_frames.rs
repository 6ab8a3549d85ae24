//! Frames that are held back at their receiver and released later, as by a stalled TCP connection. Unlike a
//! partition, this delivers them, in order, after the state that they describe has changed.

use tigerchat_core::wire::frame::Command;

use crate::world::World;
use crate::world::network::Place;
use crate::world::process::{Bytes, Inbound};

/// The most frames that are held. Further ones are delivered at once.
const HELD_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct HeldFrames {
    /// The command to hold, and its receivers.
    filter: Option<(Command, Vec<Place>)>,
    frames: Vec<Held>,
}

#[derive(Debug)]
struct Held {
    from: Place,
    to: Place,
    /// The receiver's life. A restart loses the frame.
    life: u64,
    bytes: Bytes,
}

impl HeldFrames {
    pub(crate) fn hold(&mut self, command: Command, receivers: Vec<Place>) {
        self.filter = Some((command, receivers));
    }
}

impl World<'_> {
    /// Holds an arriving frame, or returns it for delivery.
    pub(crate) fn hold_frame(
        &mut self,
        from: Place,
        to: Place,
        command: Command,
        bytes: Bytes,
    ) -> Option<Bytes> {
        let HeldFrames { filter, frames } = &mut self.held_frames;
        let matches = filter.as_ref().is_some_and(|(held, at)| *held == command && at.contains(&to));
        if !matches || frames.len() == HELD_MAX {
            return Some(bytes);
        }
        frames.push(Held { from, to, life: self.processes[to].life, bytes });
        None
    }

    /// Delivers the held frames and stops holding.
    pub(crate) fn release_frames(&mut self) {
        for Held { from, to, life, bytes } in std::mem::take(&mut self.held_frames).frames {
            if self.processes[to].life == life {
                self.inform(to, Inbound::Frame { from, bytes });
            }
        }
    }
}
