//! Drills of the traffic between edges and replicas.

use std::time::Duration;

use super::shapes::unchanged;
use crate::drills::Step::{Cut, Reconnect, SendMalformed, Wait};
use crate::drills::{EDGE, Script};

/// Valid frames carry undecodable commands (H49).
pub(super) const STRANGE_COMMANDS: Script = Script {
    name: "strange-commands",
    shape: unchanged,
    victim: None,
    steps: &[
        SendMalformed,
        Wait(5, 30),
        SendMalformed,
        Wait(5, 30),
        SendMalformed,
        SendMalformed,
        Wait(5, 30),
        SendMalformed,
        Wait(5, 30),
    ],
};

/// An edge follows the feed of some replicas, and is answered by one that lags behind them (H52).
pub(super) const BEHIND_THE_FEED: Script = Script {
    name: "behind-the-feed",
    shape: |drawn| {
        drawn.shape.edges = 2;
        (drawn.work.users, drawn.work.rooms) = (3, 3);
        drawn.breaks = Some(Duration::from_millis(60));
    },
    victim: None,
    steps: &[
        Cut(&[(0, 2), (1, 2), (EDGE, 0), (EDGE, 1)]),
        Wait(250, 700),
        Reconnect,
        Wait(10, 40),
        Cut(&[(0, 1), (2, 1), (EDGE, 0), (EDGE, 2)]),
        Wait(250, 700),
        Reconnect,
        Wait(10, 40),
        Cut(&[(0, 2), (1, 2), (EDGE + 1, 0), (EDGE + 1, 1)]),
        Wait(250, 700),
        Reconnect,
        Wait(10, 40),
    ],
};
