//! Drills of many brief random faults.

use super::shapes::{of_replicas, unchanged};
use crate::drills::Script;
use crate::drills::Step::{CrashForever, Hold, InjectFaults, PowerCut, Release, Start, Wait};
use crate::nemesis::crash_points::Zone;

/// Many small faults, to find unforeseen cases.
pub(super) const UNREST: Script =
    Script { name: "unrest", shape: unchanged, victim: None, steps: &[InjectFaults(150)] };

/// Many small faults, then power cuts, and one replica of three is gone permanently.
pub(super) const UNREST_AND_ONE_GONE: Script = Script {
    name: "unrest-and-one-gone",
    shape: unchanged,
    victim: None,
    steps: &[InjectFaults(40), PowerCut(1), PowerCut(2), CrashForever(0), Start(&[1, 2]), Wait(50, 300)],
};

/// Many small faults among five replicas while superblock writes stall on one, to find unforeseen cases.
pub(super) const UNREST_OF_FIVE: Script = Script {
    name: "unrest-of-five",
    shape: |drawn| of_replicas(drawn, 5, 3),
    victim: None,
    steps: &[InjectFaults(60), Hold(Zone::Superblock, &[1]), InjectFaults(90), Release, InjectFaults(150)],
};
