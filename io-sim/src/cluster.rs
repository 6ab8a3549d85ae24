//! The entry point that release 0.1.1 published for runs with a directory. [`Simulation`] describes any run.

use std::ops::ControlFlow;
use std::time::Duration;

use tigerchat_core::types::Instant;
use tigerchat_core::wire::entry::Digest;

use self::record::Record;
pub use crate::faults::cluster::Setup;
use crate::observe::history::clients::ClientEvent;
pub use crate::observe::record;
use crate::{Fate, Simulation};

/// Receives each record as it is made. Returning `Break` stops the run.
pub type Recorder<'a> = dyn FnMut(Instant, &Record) -> ControlFlow<()> + 'a;

/// The totals of a run.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Totals {
    pub digest: Digest,
    pub events: u64,
    pub virtual_time: Duration,
    /// Frames that did not arrive as they were sent.
    pub frame_faults: u64,
}

/// Runs a seed of the `cluster` plan.
pub fn run<'a>(seed: u64, recorder: &'a mut Recorder<'a>) -> Totals {
    let mut clients = |at, event: &ClientEvent| match event {
        ClientEvent::Cluster(_, record) => recorder(at, record),
        _ => ControlFlow::Continue(()),
    };
    let (report, _) =
        Simulation::cluster(seed).run(&mut |_| ControlFlow::Continue(()), Some(&mut clients), None);
    let frame_faults = Fate::ALL[1..].iter().map(|fate| report.frames.total(*fate)).sum();
    Totals { digest: report.digest, events: report.events, virtual_time: report.virtual_time, frame_faults }
}
