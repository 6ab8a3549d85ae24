//! The verdict on the whole cluster, for a node's console and metrics. The node asks the others as `tigerctl status` does.
//!
//! Invariant: a survey runs only on request, on a thread of its own, and at most once a second however many requests come.

use std::sync::{Arc, MutexGuard, Weak};
use std::time::{Duration, Instant};

use tigerchat_core::directory::health::{Presence, Surveyed, Verdict, assess};
use tigerchat_runtime::thread;

use super::{Own, presence};
use crate::admin::{Report, SharedReport};
use crate::control::Control;

const SURVEY_EVERY: Duration = Duration::from_secs(1);
/// A node that does not answer holds a survey up for seconds. After this time, requests get the previous verdict.
const WAIT_MAX: Duration = Duration::from_millis(300);
const WAIT_STEP: Duration = Duration::from_millis(5);
/// Longer than the interval of any usual scrape.
const AGE_MAX: Duration = Duration::from_secs(150);

#[derive(Debug, Default)]
pub struct Survey {
    /// It is absent on plain links.
    pub control: Weak<Control>,
    running_since: Option<Instant>,
    last: Option<(Instant, Arc<Verdict>)>,
}

fn locked(report: &SharedReport) -> MutexGuard<'_, Report> {
    report.lock().expect("nothing panics with the lock")
}

/// `None` until the loop runs, and in a process without a configuration.
pub(crate) async fn verdict(shared: &SharedReport) -> Option<Arc<Verdict>> {
    begin(shared);
    while locked(shared).survey.running_since.is_some_and(|since| since.elapsed() < WAIT_MAX) {
        tokio::time::sleep(WAIT_STEP).await;
    }
    let report = locked(shared);
    if let Some((_, verdict)) = report.survey.last.as_ref().filter(|(at, _)| at.elapsed() < AGE_MAX) {
        return Some(Arc::clone(verdict));
    }
    let (own, nodes) = unasked(&report)?;
    drop(report);
    Some(Arc::new(assess(&own.directory, &nodes)))
}

/// All nodes, of which only this one has answered.
fn unasked(report: &Report) -> Option<(Arc<Own>, Vec<Surveyed>)> {
    let own = report.own.clone().filter(|_| !report.host.nodes.is_empty())?;
    let nodes = report.host.nodes.iter().filter(|node| node.edge || node.replica.is_some()).map(|node| {
        let presence = if node.name == own.node.name { own.node.presence.clone() } else { Presence::Unasked };
        Surveyed::new(&node.name, node.id(), presence)
    });
    let nodes = nodes.collect();
    Some((own, nodes))
}

fn begin(shared: &SharedReport) {
    let survey = &mut locked(shared).survey;
    let is_due = survey.last.as_ref().is_none_or(|(at, _)| at.elapsed() >= SURVEY_EVERY);
    if let Some(control) = survey.control.upgrade().filter(|_| is_due && survey.running_since.is_none()) {
        let shared = Arc::clone(shared);
        let thread = thread::spawn_named("survey", move || {
            let last = run(&control, &shared).map(|verdict| (Instant::now(), Arc::new(verdict)));
            let survey = &mut locked(&shared).survey;
            (survey.running_since, survey.last) = (None, last);
        });
        survey.running_since = thread.is_ok().then(Instant::now);
    }
}

fn run(control: &Control, shared: &SharedReport) -> Option<Verdict> {
    let answers = control.ask_all();
    let report = locked(shared);
    let ((own, mut nodes), metrics) = (unasked(&report)?, report.metrics.clone()?);
    drop(report);
    for (name, answer) in &answers {
        let Some(node) = nodes.iter_mut().find(|node| node.name == *name) else { continue };
        // An edge dials its links, so its own peer port may be closed to other nodes.
        if answer.is_ok() || node.id.is_some() || !metrics.linked.contains(name) {
            node.presence = presence(&own.directory, answer);
        }
    }
    Some(assess(&own.directory, &nodes))
}
