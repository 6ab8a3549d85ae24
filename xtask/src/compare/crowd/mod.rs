//! `compare --crowd`: the members of one private room enter it, read and react, while a bystander writes elsewhere.
//!
//! Invariant: a phase has figures only if no connection was closed, every command succeeded, and every user received
//! every message in order.

mod figures;
mod users;

use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;

use self::figures::Figures;
use self::users::{ROOM, User, Users};
use super::driver::{Driver, Reply, Room, SILENCE_MAX};
use super::servers::NODES;
use super::tigerchat::{TigerChat, WebSocket, framed};
use super::workloads::{Cluster as _, rooms};
use super::{Options, explain};
use crate::repository::Outcome;

/// The largest crowd for which an unoptimized load generator is fast enough.
pub(super) const SMALL: usize = 300;
/// The users who enter at once.
const BATCH: usize = 64;
/// The messages that the room has before anybody enters.
const HISTORY: usize = 20;
const PHASE_TIME: Duration = Duration::from_secs(10);
const PHASE_MESSAGES: usize = 20;
/// The wait for the pushes that an edge sends on a timer.
const SETTLING: Duration = Duration::from_secs(2);
const DRAINING_MAX: Duration = Duration::from_secs(120);
const BYSTANDER_PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone, Copy)]
struct Phase {
    name: &'static str,
    messages: usize,
    /// Each user marks the messages as read.
    marks: bool,
    /// Each user reacts to the last message of the previous phase.
    reacts: bool,
    /// The most pushes that one user may get.
    pushes_max: Option<u64>,
}

const ENTER: Phase = Phase { name: "enter", messages: 0, marks: false, reacts: false, pushes_max: Some(20) };
const READ: Phase = Phase { name: "read", messages: PHASE_MESSAGES, pushes_max: None, ..ENTER };
const PACED: [Phase; 4] = [
    READ,
    Phase { name: "react", messages: 1, marks: false, reacts: true, pushes_max: Some(60) },
    Phase { name: "read and react", reacts: true, ..READ },
    Phase { name: "read, mark and react", marks: true, reacts: true, ..READ },
];

#[derive(Default)]
pub(super) struct Report {
    pub(super) phases: Vec<Value>,
    /// The limits on pushes that were exceeded.
    pub(super) problems: Vec<String>,
}

/// Parses the value of `--subscribe`.
pub(super) fn is_plain(text: &str) -> Outcome<bool> {
    match text {
        "timeline" => Ok(false),
        "plain" => Ok(true),
        _ => Err(format!("--subscribe: expected timeline or plain, found {text}").into()),
    }
}

/// Prints each phase when it ends.
pub(super) fn run(program: &Path, size: usize, options: &Options) -> Outcome<Report> {
    // The last user is the bystander.
    let cluster = TigerChat::with_users(program, None, &options.settings, size + 1)?;
    create_room(&mut cluster.backend(program)?, size)?;
    cluster.create(&[bystander_room()])?;
    cluster.servers.let_disk_settle()?;

    let users = Rc::new(RefCell::new(Users::new(size, options.is_plain)));
    let mut crowd =
        Crowd { cluster: &cluster, driver: Driver::new()?, users, size, report: Report::default() };

    println!("{}", figures::HEADER);
    crowd.measure(ENTER, Crowd::enter)?;
    for phase in PACED {
        crowd.measure(phase, |crowd| crowd.pace(phase))?;
    }
    Ok(crowd.report)
}

fn create_room(backend: &mut Driver, size: usize) -> Outcome<()> {
    backend.ask(&framed(&format!(r#"{{"id":1,"room_create":{{"room":"{ROOM}"}}}}"#)), SILENCE_MAX)?;

    let add = |user| framed(&format!(r#"{{"id":1,"member_set":{{"room":"{ROOM}","user":"user-{user}"}}}}"#));
    for batch in (0..size).map(add).collect::<Vec<_>>().chunks(BATCH) {
        backend.ask_all(batch, SILENCE_MAX)?;
    }

    let room = Room { name: ROOM.into(), has_subscribers: true };
    (0..HISTORY).try_for_each(|_| publish(backend, &room).map(drop))
}

/// Publishes on the first connection, and returns the time until the acknowledgment.
fn publish(driver: &mut Driver, room: &Room) -> Outcome<Duration> {
    let began = Instant::now();
    driver.publish(0, room);

    let mut is_stored = false;
    while !is_stored {
        if began.elapsed() > SILENCE_MAX {
            return Err(format!("a message to {} had no answer in {SILENCE_MAX:?}", room.name).into());
        }
        driver.turn(|_, reply| is_stored |= matches!(reply, Reply::Acknowledged(_)))?;
    }
    Ok(began.elapsed())
}

fn bystander_room() -> Room {
    rooms("bystander", 1, false).remove(0)
}

/// The bystander's latencies. It has a thread of its own, so that it does not wait for the crowd's sockets.
fn stand_by(edge: SocketAddr, token: &str, is_over: &AtomicBool) -> Outcome<Vec<Duration>> {
    let mut driver = Driver::to(edge, &|_| Box::new(WebSocket::new(token.into())))?;
    let room = bystander_room();

    let mut latencies = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        latencies.push(publish(&mut driver, &room)?);
        std::thread::sleep(BYSTANDER_PAUSE);
    }
    Ok(latencies)
}

struct Crowd<'a> {
    cluster: &'a TigerChat,
    driver: Driver,
    users: Rc<RefCell<Users>>,
    size: usize,
    report: Report,
}

impl Crowd<'_> {
    fn measure(&mut self, phase: Phase, load: impl FnOnce(&mut Self) -> Outcome<()>) -> Outcome<()> {
        let figures = self.with_bystander(load);
        let figures = figures.map_err(|error| explain(phase.name, &*error, &self.cluster.servers))?;
        println!("{}", figures.row(phase.name));
        self.report.phases.push(figures.json(phase.name));
        self.report.problems.extend(figures.excess(phase));
        Ok(())
    }

    fn with_bystander(&mut self, load: impl FnOnce(&mut Self) -> Outcome<()>) -> Outcome<Figures> {
        let cluster = self.cluster;
        let edge = cluster.edge(0);
        let token = cluster.token(self.size);
        let is_over = AtomicBool::new(false);

        std::thread::scope(|scope| {
            let bystander =
                scope.spawn(|| stand_by(edge, &token, &is_over).map_err(|error| error.to_string()));
            let began = Instant::now();
            let cpu = cluster.servers.cpu_during(|| load(self));
            let time = began.elapsed();
            is_over.store(true, Ordering::Relaxed);

            let cpu = cpu?;
            let bystander = bystander.join().expect("the bystander does not panic")?;
            self.driver.idle(SETTLING)?;
            Ok(Figures { time, cpu, bystander, ..self.users.borrow_mut().take_figures() })
        })
    }

    fn enter(&mut self) -> Outcome<()> {
        for (batch, first) in (0..self.size).step_by(BATCH).enumerate() {
            self.driver.connect(
                self.cluster.edge(batch % NODES),
                &|number| Box::new(User::new(number, self.cluster.token(number), Rc::clone(&self.users))),
                BATCH.min(self.size - first),
                &[],
            )?;
            self.drain()?;
        }
        Ok(())
    }

    /// Spreads the phase's messages and reactions evenly over its time, however slowly the cluster answers.
    fn pace(&mut self, phase: Phase) -> Outcome<()> {
        self.users.borrow_mut().marks = phase.marks;
        let target = self.users.borrow().last_message();
        let reactions = if phase.reacts { self.size } else { 0 };

        let began = Instant::now();
        let due = |done: usize, total: usize| {
            let at = (done < total).then(|| began + PHASE_TIME * (done as u32 + 1) / total as u32);
            at.filter(|at| *at <= Instant::now())
        };

        let mut published = 0;
        let mut reacted = 0;
        while published < phase.messages || reacted < reactions {
            while due(reacted, reactions).is_some() {
                self.users.borrow_mut().react(reacted, target);
                reacted += 1;
            }
            if let Some(at) = due(published, phase.messages) {
                self.users.borrow_mut().publish(published * self.size / phase.messages, at);
                published += 1;
            }
            self.turn()?;
        }
        self.drain()
    }

    fn drain(&mut self) -> Outcome<()> {
        let began = Instant::now();
        loop {
            let Some(missing) = self.users.borrow().missing() else { return Ok(()) };
            if began.elapsed() > DRAINING_MAX {
                return Err(format!("{missing} are missing after {DRAINING_MAX:?}").into());
            }
            self.turn()?;
        }
    }

    fn turn(&mut self) -> Outcome<()> {
        self.users.borrow_mut().send_due(&mut self.driver);
        self.driver.turn_within(Duration::from_millis(1), |_, _| {})
    }
}
