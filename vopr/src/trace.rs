//! The recorder for `--trace`, which renders a run as a self-contained HTML timeline.
//!
//! Invariant: a trace is bounded. It keeps the last frames and events of a long run and states how many it
//! dropped.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use io_sim::Fate;
use io_sim::disk::DiskCounts;
use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::{Observation, What};
use io_sim::observe::record::Record as ClusterRecord;
use io_sim::observe::trace::{Sight, Tell};
use io_sim::world::SHARD;
use io_sim::world::network::Place;
use serde::Serialize;
use tigerchat_core::types::{Address, Instant, ReplicaId, ShardId};
use tigerchat_core::wire::frame::Command;

use crate::coverage::{name_of, snake};
use crate::swarm::Failure;
use crate::tell::{Event, told};

/// The maximum number of frames, and separately of each kind of other record, in a trace.
const KEPT: usize = 60_000;

const PAGE: &str = include_str!("trace/page.html");
const STYLE: &str = include_str!("trace/page.css");
const SCRIPT: &str = include_str!("trace/page.js");

/// Records the observations and trace events of a run.
#[derive(Clone, Debug)]
pub struct Recorder(Rc<RefCell<Record>>);

/// The page header and the number of lanes.
#[derive(Clone, Debug)]
pub struct Heading<'a> {
    pub title: &'a str,
    pub command: &'a str,
    pub replicas: usize,
    pub edges: usize,
    pub failure: Option<&'a Failure>,
}

/// A frame: send time, arrival time, sender, receiver, command, outcome, length, and whether it was never
/// received.
type Frame = (u64, i64, Place, Place, usize, usize, usize, u8);
/// An event: time, lane, kind and description.
type Mark = (u64, Place, &'static str, String);
/// A process state: time, lane, whether it is up, status, view, and whether it is primary.
type ProcessState = (u64, Place, u8, String, u64, u8);

#[derive(Debug)]
struct Record {
    replicas: usize,
    /// The lane shared by all users. The next lane holds global events.
    users: Place,
    /// With a directory, the lane of each replica's node.
    nodes: BTreeMap<(ShardId, ReplicaId), Place>,
    frames: Last<Frame>,
    marks: Last<Mark>,
    stands: Last<ProcessState>,
    links: Last<(u64, Place, Place, u8)>,
    spans: Last<(u64, u64, Place, &'static str)>,
    end: u64,
}

/// A bounded queue that drops its oldest items.
#[derive(Debug)]
struct Last<T> {
    kept: VecDeque<T>,
    left_out: u64,
    most: usize,
}

impl<T> Last<T> {
    fn new(most: usize) -> Self {
        Self { kept: VecDeque::new(), left_out: 0, most }
    }

    fn push(&mut self, one: T) {
        if self.kept.len() == self.most {
            self.kept.pop_front();
            self.left_out += 1;
        }
        self.kept.push_back(one);
    }
}

/// The data that the page's script reads.
#[derive(Serialize)]
struct Run<'a> {
    title: &'a str,
    command: &'a str,
    verdict: Option<Verdict<'a>>,
    lanes: Vec<Lane>,
    kinds: Vec<String>,
    fates: Vec<String>,
    begin: u64,
    end: u64,
    frames: &'a VecDeque<Frame>,
    marks: &'a VecDeque<Mark>,
    stands: &'a VecDeque<ProcessState>,
    links: &'a VecDeque<(u64, Place, Place, u8)>,
    spans: &'a VecDeque<(u64, u64, Place, &'static str)>,
    left_out: LeftOut,
}

#[derive(Serialize)]
struct Verdict<'a> {
    checker: &'a str,
    what: &'a str,
}

#[derive(Serialize)]
struct Lane {
    name: String,
    kind: &'static str,
}

#[derive(Serialize)]
struct LeftOut {
    frames: u64,
    marks: u64,
}

impl Recorder {
    #[must_use]
    pub fn new(replicas: usize, edges: usize) -> Self {
        Self::keeping(KEPT, replicas, edges)
    }

    fn keeping(most: usize, replicas: usize, edges: usize) -> Self {
        Self(Rc::new(RefCell::new(Record {
            replicas,
            users: replicas + edges,
            nodes: BTreeMap::new(),
            frames: Last::new(most),
            marks: Last::new(most),
            stands: Last::new(most),
            links: Last::new(most),
            spans: Last::new(most),
            end: 0,
        })))
    }

    /// The trace callback to pass to the simulator.
    pub fn watch(&self) -> Tell<'static> {
        let record = Rc::clone(&self.0);
        Box::new(move |at, sight| record.borrow_mut().see(at, sight))
    }

    pub fn hear(&self, seen: &Observation) {
        self.0.borrow_mut().observe(seen.at.0, SHARD, &seen.what);
    }

    /// Like [`Self::hear`], and also for client events.
    pub fn record(&self, event: Event<'_>) {
        match event {
            Event::Observation(seen) => self.hear(seen),
            Event::Client(at, event) => self.0.borrow_mut().observe_client(at.0, event),
        }
    }

    /// Renders the HTML page.
    #[must_use]
    pub fn page(&self, heading: &Heading<'_>) -> String {
        let record = &mut *self.0.borrow_mut();
        if let Some(failure) = heading.failure {
            let what = format!("{}: {}", failure.checker, failure.what);
            record.mark(record.end, record.users + 1, "violation", what);
        }
        let json = serde_json::to_string(&record.run(heading)).expect("the trace always serializes");
        // The data must not be able to close its `<script>` element.
        let json = json.replace('<', "\\u003c");
        let title = heading.title.replace('&', "&amp;").replace('<', "&lt;");
        let parts =
            [("{{TITLE}}", title.as_str()), ("{{STYLE}}", STYLE), ("{{SCRIPT}}", SCRIPT), ("{{RUN}}", &json)];
        parts.into_iter().fold(PAGE.to_owned(), |page, (hole, part)| page.replacen(hole, part, 1))
    }
}

impl Record {
    fn see(&mut self, at: Instant, sight: Sight) {
        let at = at.0;
        self.end = self.end.max(at);
        match sight {
            Sight::Sent { from, to, command, len, fate, arrives, .. } => {
                let arrives = arrives.map_or(-1, |at| i64::try_from(at.0).unwrap_or(i64::MAX));
                self.frames.push((at, arrives, from, to, command as usize - 1, fate as usize, len, 0));
            }
            // Frames are numbered from 1 in sending order.
            Sight::Unheard { number } => {
                let place =
                    number.checked_sub(self.frames.left_out + 1).and_then(|at| usize::try_from(at).ok());
                if let Some(frame) = place.and_then(|place| self.frames.kept.get_mut(place)) {
                    frame.7 = 1;
                }
            }
            Sight::Stands { place, up, view } => {
                let status = view.map_or_else(String::new, |view| snake(&format!("{:?}", view.status)));
                let (number, leads) = view.map_or((0, false), |view| (view.view, view.is_primary));
                self.stands.push((at, place, u8::from(up), status, number, u8::from(leads)));
                if place >= self.replicas {
                    let (kind, what) = if up { ("start", "started") } else { ("crash", "crashed") };
                    self.mark(at, place, kind, format!("edge {} {what}", place - self.replicas));
                }
            }
            Sight::Paused { place, until } => self.spans.push((at, until.0, place, "pause")),
            Sight::Full { place, until } => self.spans.push((at, until.0, place, "disk full")),
            Sight::Slow { place, factor } => {
                self.mark(at, place, "disk", format!("the disk is {factor} times slower"));
            }
            Sight::Link { from, to, cut } => self.links.push((at, from, to, u8::from(cut))),
            Sight::Disk { place, more: DiskCounts { damaged, repaired, errors } } => {
                let what =
                    format!("{damaged} sectors corrupted, {repaired} repaired, {errors} operations failed");
                self.mark(at, place, "disk", what);
            }
            Sight::Trouble { number, kind } => {
                self.mark(at, self.users + 1, "trouble", format!("fault {number}: {kind}"));
            }
        }
    }

    fn lane_of(&self, shard: ShardId, replica: ReplicaId) -> Place {
        self.nodes.get(&(shard, replica)).copied().unwrap_or(replica.0.into())
    }

    fn observe(&mut self, at: u64, shard: ShardId, what: &What) {
        self.end = self.end.max(at);
        let lane = |replica: &ReplicaId| self.lane_of(shard, *replica);
        let first_edge = if self.nodes.is_empty() { self.replicas } else { 0 };
        let (place, kind) = match what {
            // Positions are drawn as a band, and durability is implied by other events.
            What::Position { .. } | What::OnDisks { .. } => return,
            What::Claimed { replica, .. } => (lane(replica), "claim"),
            What::Audited { replica, .. } => (lane(replica), "disk"),
            What::Named { replica, .. } => (lane(replica), "checkpoint"),
            What::Executed { replica, .. } => (lane(replica), "executed"),
            What::Release { replica, .. } => (lane(replica), "release"),
            What::Clock { replica, .. } => (lane(replica), "clock"),
            What::Checkpointed { replica, .. } => (lane(replica), "checkpoint"),
            What::StateLost { replica, .. } => (lane(replica), "state lost"),
            What::StateGivenUp { replica } => (lane(replica), "state given up"),
            What::Crashed { replica, .. } => (lane(replica), "crash"),
            What::Started { replica } => (lane(replica), "start"),
            What::Waits { replica, .. } => (lane(replica), "waits"),
            What::Members { replica, .. } => (lane(replica), "members"),
            What::Leaned { replica, .. } => (lane(replica), "claim"),
            What::Replaced { replica } | What::GridFull { replica, .. } | What::Cleared { replica, .. } => {
                (lane(replica), "disk")
            }
            What::Fuller { at: Address::Replica { replica, .. }, .. } => (lane(replica), "load"),
            What::Fuller { at: Address::Edge(edge), .. } => {
                (first_edge + usize::try_from(edge.0).expect("an edge's number"), "load")
            }
            What::Retains { .. } | What::Retained { .. } => (self.users + 1, "operator"),
            What::Healed { .. } | What::Worked { .. } | What::Step { .. } | What::Quiet => {
                (self.users + 1, "phase")
            }
            _ => (self.users, "user"),
        };
        let of_shard = !self.nodes.is_empty() && place < self.replicas;
        self.mark(
            at,
            place,
            kind,
            if of_shard { format!("shard {}: {}", shard.0, told(what)) } else { told(what) },
        );
    }

    fn observe_client(&mut self, at: u64, event: &ClientEvent) {
        self.end = self.end.max(at);
        let (place, kind) = match event {
            ClientEvent::BodyServed { replica, .. } => (self.lane_of(SHARD, *replica), "served"),
            ClientEvent::Admission { place, .. } => (*place, "admission"),
            ClientEvent::Slices { place, .. } => (*place, "slices"),
            ClientEvent::Cluster(_, record) => match record.in_history().1 {
                ClusterRecord::Shard(shard, what) => return self.observe(at, *shard, what),
                ClusterRecord::Formatted { node, shard, replica } => {
                    self.nodes.insert((*shard, *replica), node.0.into());
                    (node.0.into(), "disk")
                }
                ClusterRecord::Cached { machine, .. } => (*machine, "directory"),
                ClusterRecord::Step { node, .. }
                | ClusterRecord::Leader { node, .. }
                | ClusterRecord::Deleted { node, .. } => (node.0.into(), "directory"),
                ClusterRecord::Client(..) => (self.users, "user"),
                ClusterRecord::Fault { .. } => (self.users + 1, "trouble"),
                ClusterRecord::Phase(_) => (self.users + 1, "phase"),
                _ => (self.users + 1, "directory"),
            },
            _ => (self.users, "user"),
        };
        self.mark(at, place, kind, event.to_string());
    }

    fn mark(&mut self, at: u64, place: Place, kind: &'static str, what: String) {
        self.marks.push((at, place, kind, what));
    }

    fn run<'a>(&'a self, heading: &Heading<'a>) -> Run<'a> {
        let name = |kind: &str, at| format!("{kind}{at}");
        let letter = if self.nodes.is_empty() { "r" } else { "n" };
        let replicas = (0..heading.replicas).map(|at| Lane { name: name(letter, at), kind: "replica" });
        let edges = (0..heading.edges).map(|at| Lane { name: name("e", at), kind: "edge" });
        let users = Lane { name: "users".into(), kind: "users" };
        let begins = |left_out: u64, first: Option<u64>| if left_out > 0 { first.unwrap_or(0) } else { 0 };
        let frames_begin = begins(self.frames.left_out, self.frames.kept.front().map(|frame| frame.0));
        let marks_begin = begins(self.marks.left_out, self.marks.kept.front().map(|mark| mark.0));
        Run {
            title: heading.title,
            command: heading.command,
            verdict: heading.failure.map(|it| Verdict { checker: &it.checker, what: &it.what }),
            lanes: replicas.chain(edges).chain([users]).collect(),
            kinds: Command::ALL.iter().map(|command| name_of(*command)).collect(),
            fates: Fate::ALL.iter().map(|fate| snake(&format!("{fate:?}"))).collect(),
            begin: frames_begin.min(marks_begin),
            end: self.end,
            frames: &self.frames.kept,
            marks: &self.marks.kept,
            stands: &self.stands.kept,
            links: &self.links.kept,
            spans: &self.spans.kept,
            left_out: LeftOut { frames: self.frames.left_out, marks: self.marks.left_out },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use io_sim::{Plan, Recipe};
    use tigerchat_core::types::ReplicaId;

    use super::*;
    use crate::run::follow_recipe;

    fn sent(number: u64) -> Sight {
        let (command, fate) = (Command::Prepare, Fate::Sent);
        Sight::Sent { number, from: 0, to: 1, command, len: 256, fate, arrives: Some(Instant(number + 50)) }
    }

    fn data(page: &str) -> serde_json::Value {
        let (_, rest) = page.split_once("id=\"run\">").unwrap();
        serde_json::from_str(rest.split_once("</script>").unwrap().0).unwrap()
    }

    fn heading(failure: Option<&Failure>) -> Heading<'_> {
        Heading { title: "seed 7", command: "vopr --seed 7", replicas: 2, edges: 1, failure }
    }

    #[test]
    fn the_last_frames_are_kept_and_the_page_says_how_many_were_left_out() {
        let recorder = Recorder::keeping(3, 2, 1);
        let mut watch = recorder.watch();
        (1..=5).for_each(|number| watch(Instant(number), sent(number)));
        watch(Instant(60), Sight::Unheard { number: 1 });
        watch(Instant(60), Sight::Unheard { number: 4 });
        let run = data(&recorder.page(&heading(None)));
        assert_eq!(run["left_out"]["frames"], 2);
        let kept: Vec<_> =
            run["frames"].as_array().unwrap().iter().map(|it| (it[0].as_u64(), it[7].as_u64())).collect();
        assert_eq!(kept, [(Some(3), Some(0)), (Some(4), Some(1)), (Some(5), Some(0))]);
        assert_eq!(run["lanes"].as_array().unwrap().len(), 4);
        assert!(run["verdict"].is_null());
    }

    #[test]
    fn an_event_of_a_replica_is_in_its_lane() {
        let recorder = Recorder::new(2, 1);
        recorder.hear(&Observation { at: Instant(1), what: What::Replaced { replica: ReplicaId(1) } });
        let run = data(&recorder.page(&heading(None)));
        assert_eq!((&run["marks"][0][1], &run["marks"][0][2]), (&1.into(), &"disk".into()));
    }

    #[test]
    fn every_event_of_an_edge_is_in_its_lane_under_its_number() {
        let recipe =
            (0..).map(|seed| Recipe::of(&Plan::EDGE, seed)).find(|it| it.drawn().shape.edges == 3).unwrap();
        let replicas = recipe.drawn().replicas();
        let recorder = Recorder::new(replicas, 3);
        let (result, _) = follow_recipe(&recipe, &mut |event| recorder.record(event), Some(recorder.watch()));
        assert_eq!(result.failure, None);
        let mut seen = BTreeSet::new();
        for (_, lane, kind, text) in &recorder.0.borrow().marks.kept {
            match lane.checked_sub(replicas).filter(|edge| *edge < 3) {
                Some(edge) => {
                    assert!(text.split([' ', ':']).take(2).eq(["edge", &edge.to_string()]), "{text}");
                    seen.insert((edge, *kind));
                }
                None => assert!(!text.starts_with("edge"), "lane {lane}: {text}"),
            }
        }
        assert!(
            (0..3).all(|edge| seen.contains(&(edge, "load")) && seen.contains(&(edge, "start"))),
            "{seen:?}"
        );
    }

    #[test]
    fn a_violation_is_the_last_mark_and_nothing_in_it_ends_the_data() {
        let recorder = Recorder::new(2, 1);
        recorder.watch()(Instant(9), sent(1));
        let what = "</script><b>two</b> {{SCRIPT}}".to_owned();
        let failure = Failure { checker: "agreement".into(), what: what.clone(), events: Vec::new() };
        let page = recorder.page(&heading(Some(&failure)));
        assert_eq!(page.matches("</script>").count(), 2, "the two elements of the page, and no other");
        let run = data(&page);
        assert_eq!(run["verdict"]["what"], what);
        let last = run["marks"].as_array().unwrap().last().unwrap().clone();
        assert_eq!((&last[0], &last[2]), (&9.into(), &"violation".into()));
    }
}
