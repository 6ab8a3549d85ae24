//! The event loop that runs one phase at a time.
//!
//! The first connections are those of the application's backends. The bystander's or the users' connections follow.

use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mio::Waker;
use tigerchat_commands::cli::Bench;
use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::crypto::entropy;

use super::command::{Action, Command};
use super::connections::{Arrival, Connections, Purpose, Request};
use super::phase::Phase;
use super::population::{Population, SEATS, watched_room};
use super::report::{Figures, record};
use crate::bench::client::{ClientError, SILENCE_MAX};
use crate::bench::schedule::Schedule;
use crate::bench::{Spread, Target};

const BYSTANDER_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Driver<'a> {
    pub args: &'a Bench,
    pub population: &'a Population,
    connections: Connections<'a>,
    backends: usize,
    waker: Rc<Waker>,
    spread: Spread,
    is_interrupted: &'a AtomicBool,
}

/// The state of a running phase.
struct Progress {
    phase: Phase,
    schedule: Option<Schedule>,
    deadline: Option<Instant>,
    started: u64,
    operations: u64,
    /// In a closed loop, a connection for each operation that may start.
    free: Vec<usize>,
    bystander_due: Option<Instant>,
    figures: Figures,
}

impl<'a> Driver<'a> {
    /// Connects the backends.
    pub(super) fn connect(
        args: &'a Bench,
        target: &'a Target,
        population: &'a Population,
        is_interrupted: &'a AtomicBool,
    ) -> Result<Self, ClientError> {
        let connections = Connections::new(target, population)?;
        let waker = Rc::new(connections.waker()?);
        let spread = Spread(u64::from_le_bytes(entropy()));
        let backends = args.connections as usize;

        let mut driver = Self { args, population, connections, backends, waker, spread, is_interrupted };
        driver.run(Phase::ConnectBackends)?;
        Ok(driver)
    }

    pub(super) fn run(&mut self, phase: Phase) -> Result<Figures, ClientError> {
        assert!(self.connections.is_idle(), "the previous phase has ended");
        let began = Instant::now();
        let is_peak = Phase::PEAK.contains(&phase);
        let mut progress = Progress {
            phase,
            schedule: phase.rate(self.args).map(|rate| Schedule { began, rate }),
            deadline: is_peak.then(|| began + Duration::from_secs(self.args.seconds)),
            started: 0,
            operations: phase.operations(self.args, self.population),
            free: (0..phase.window(self.backends)).map(|slot| slot % self.backends).collect(),
            bystander_due: is_peak.then_some(began),
            figures: Figures::new(),
        };

        let waker = Rc::clone(&self.waker);
        match progress.schedule {
            Some(schedule) => {
                schedule.pace(progress.operations, &waker, &mut || self.drive(&mut progress))?;
            }
            None => self.drive(&mut progress)?,
        }
        Ok(Figures { seconds: began.elapsed().as_secs_f64(), ..progress.figures })
    }

    /// Waits for the commands that a failed phase has left in flight, so that no room is created after its deletion.
    pub(super) fn close(mut self) {
        let began = Instant::now();
        while !self.connections.is_answered() && began.elapsed() < SILENCE_MAX {
            if self.connections.exchange().is_err() {
                return;
            }
        }
    }

    fn drive(&mut self, progress: &mut Progress) -> Result<(), ClientError> {
        let mut last_arrival = Instant::now();
        loop {
            if self.is_interrupted.load(Ordering::Relaxed) {
                return Err(ClientError::Interrupted);
            }

            self.start_operations(progress)?;
            let is_delivered =
                progress.schedule.is_none() || progress.figures.deliveries.len() >= progress.started * SEATS;
            if progress.started == progress.operations && is_delivered && self.connections.is_idle() {
                return Ok(());
            }

            let arrivals = self.connections.exchange()?;
            let now = Instant::now();
            for arrival in arrivals {
                last_arrival = now;
                self.on_arrival(progress, arrival, now)?;
            }
            if now - last_arrival > SILENCE_MAX {
                return Err(ClientError::Stalled);
            }
        }
    }

    fn start_operations(&mut self, progress: &mut Progress) -> Result<(), ClientError> {
        let now = Instant::now();
        self.connections.send_retries(now)?;

        if progress.started > 0 && progress.deadline.is_some_and(|deadline| now >= deadline) {
            progress.operations = progress.started;
        }
        if progress.started < progress.operations && progress.bystander_due.is_some_and(|due| due <= now) {
            progress.bystander_due = Some(now + BYSTANDER_INTERVAL);
            let action = Action::Publish { bytes: self.args.size };
            let command = Command { action, room: self.population.bystander_room(), user: None };
            let purpose = Purpose::Bystander;
            self.connections.submit(Request {
                connection: self.backends,
                command,
                purpose,
                number: 0,
                due: now,
            })?;
        }

        while progress.started < progress.operations {
            match progress.schedule.map(|schedule| schedule.due(progress.started)) {
                Some(due) if due <= now => self.start_operation(progress, due)?,
                None if !progress.free.is_empty() => self.start_operation(progress, now)?,
                _ => break,
            }
        }
        Ok(())
    }

    fn start_operation(&mut self, progress: &mut Progress, due: Instant) -> Result<(), ClientError> {
        let random = self.spread.next(u32::MAX as usize) as u64;
        let mut command = progress.phase.command(self.args, self.population, progress.started, random);
        let connection = match progress.free.pop() {
            Some(_) if command.action == Action::Connect => self.connections.open()?,
            Some(backend) => backend,
            None => {
                self.backends + command.user.take().expect("connected users send in an open loop") as usize
            }
        };
        let request =
            Request { connection, command, purpose: Purpose::Load, number: progress.started as u32, due };
        progress.started += 1;

        if progress.phase == Phase::TypeSendRead {
            let command = Command { action: Action::Type, ..command };
            self.connections.submit(Request { command, purpose: Purpose::Uncounted, ..request })?;
        }
        self.connections.submit(request)
    }

    fn on_arrival(
        &mut self,
        progress: &mut Progress,
        arrival: Arrival,
        now: Instant,
    ) -> Result<(), ClientError> {
        match arrival {
            Arrival::Result(request) => self.on_result(progress, request, now),
            Arrival::Delivery { connection, number, seq } => {
                // A replica that lags may still deliver the room's first entry and its history.
                let is_new = seq > 1 + u64::from(self.args.history);
                let Some(schedule) = progress.schedule.filter(|_| is_new) else { return Ok(()) };
                record(&mut progress.figures.deliveries, now - schedule.due(number.into()));
                if progress.phase != Phase::TypeSendRead {
                    return Ok(());
                }

                let room = watched_room((connection - self.backends) as u64);
                let command = Command { action: Action::Mark { seq: Some(seq) }, room, user: None };
                self.connections.submit(Request {
                    connection,
                    command,
                    purpose: Purpose::Marker,
                    number,
                    due: now,
                })
            }
            Arrival::Retry(error) => {
                progress.figures.retries += 1;
                progress.figures.rate_limited += u64::from(error == ErrorCode::RateLimited);
                Ok(())
            }
            Arrival::Failure(error) => Err(error),
        }
    }

    fn on_result(
        &mut self,
        progress: &mut Progress,
        request: Request,
        now: Instant,
    ) -> Result<(), ClientError> {
        if let Some(action) = progress.phase.after(request.command.action) {
            let command = Command { action, user: None, ..request.command };
            return self.connections.submit(Request { command, ..request });
        }

        if request.purpose == Purpose::Load && progress.schedule.is_none() {
            progress.free.push(request.connection);
        }
        let latencies = match request.purpose {
            Purpose::Load => &mut progress.figures.latencies,
            Purpose::Bystander => &mut progress.figures.bystander,
            Purpose::Marker => &mut progress.figures.markers,
            Purpose::Uncounted => return Ok(()),
        };
        record(latencies, now - request.due);
        Ok(())
    }
}
