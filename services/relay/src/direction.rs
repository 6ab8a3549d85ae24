//! One direction between two regions: a [`Link`] and its two connections.

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use tigerchat_relay_core::{Link, Output, Report, Side, Stats};
use tigerchat_service::cluster::Url;
use tigerchat_service::connection::{self, Connection, Session};
use tigerchat_service::{Code, Error};
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{Instant, timeout_at};

use crate::config::Region;
use crate::login::{differences, login};

const _: () = assert!(tigerchat_relay_core::FIRST_ID >= connection::FIRST_ID);

/// Logs with the names of the direction's regions.
macro_rules! log {
    ($level:ident, $direction:expr, $($rest:tt)*) => {{
        let [source, destination] = $direction.names();
        tracing::$level!(%source, %destination, $($rest)*);
    }};
}

#[derive(Debug)]
enum End {
    /// The link's window bounds the channel, and dropping it closes the connection.
    Up(Session, UnboundedSender<String>),
    Down(Option<Error>),
}

/// Its arrays are indexed by [`Side`].
#[derive(Debug)]
pub(crate) struct Direction {
    regions: [Rc<Region>; 2],
    ends: RefCell<[End; 2]>,
    link: RefCell<Link>,
    changed: Notify,
    began: Instant,
}

impl Direction {
    pub(crate) fn new(regions: [Rc<Region>; 2]) -> Self {
        let link = Link::new(&regions[0].name, &regions[1].name).into();
        let ends = [End::Down(None), End::Down(None)].into();
        Self { regions, ends, link, changed: Notify::new(), began: Instant::now() }
    }

    pub(crate) fn names(&self) -> [&str; 2] {
        self.regions.each_ref().map(|region| &*region.name)
    }

    pub(crate) fn stats(&self) -> Stats {
        self.link.borrow().stats(self.began.elapsed())
    }

    /// Why it is not up.
    pub(crate) fn problem(&self) -> Option<String> {
        let down = self.ends.borrow().iter().zip(self.names()).find_map(|(end, name)| match end {
            End::Up(..) => None,
            End::Down(None) => Some(format!("connecting to {name}")),
            End::Down(Some(error)) => Some(error.to_string()),
        });
        down.or_else(|| (!self.stats().is_listed).then(|| "the list of rooms is incomplete".into()))
    }

    pub(crate) async fn run(&self) -> Infallible {
        tokio::join!(self.stay_connected(Side::Source), self.stay_connected(Side::Destination), self.drive())
            .0
    }

    async fn drive(&self) -> Infallible {
        loop {
            match self.poll() {
                Some(deadline) => drop(timeout_at(self.began + deadline, self.changed.notified()).await),
                None => self.changed.notified().await,
            }
        }
    }

    /// Does what the link asks for, and returns its deadline.
    fn poll(&self) -> Option<Duration> {
        let (mut link, mut ends) = (self.link.borrow_mut(), self.ends.borrow_mut());
        while let Some(output) = link.poll(self.began.elapsed()) {
            match output {
                Output::Send(side, frame) => {
                    if let End::Up(_, commands) = &ends[side as usize] {
                        commands.send(frame).expect("an end is down as soon as its connection has ended");
                    }
                }
                Output::Reconnect(side) => ends[side as usize] = End::Down(None),
                Output::Report(report) => self.report(report),
            }
        }
        link.deadline()
    }

    fn report(&self, report: Report) {
        match report {
            Report::Blocked { room, side, failure } => {
                let (at, error) = (
                    self.names()[side as usize],
                    format!("{} {}: {}", failure.code, failure.name, failure.message),
                );
                if room.is_empty() {
                    log!(error, self, error, "cannot list the rooms");
                } else {
                    log!(error, self, room, at, error, "a room is blocked");
                }
            }
            Report::Resumed { room } if room.is_empty() => log!(info, self, "the rooms are listed again"),
            Report::Resumed { room } => log!(info, self, room, "a room has resumed"),
            Report::Gap { room } => {
                log!(error, self, room, "entries that the destination lacks have expired");
            }
        }
    }

    async fn stay_connected(&self, side: Side) -> Infallible {
        let (region, peer) = (&self.regions[side as usize], self.names()[1 - side as usize]);
        let failed = |url: &Url, error: Error, is_new| {
            let error = error.at(format_args!("{} at {url}", region.name));
            if is_new {
                log!(warn, self, %error, "not connected");
            }
            self.ends.borrow_mut()[side as usize] = End::Down(Some(error));
        };
        connection::stay_connected(
            &region.cluster,
            async |url| login(region, url, &[peer]).await,
            async |url, connection| self.serve(side, url, connection).await,
            failed,
        )
        .await
    }

    async fn serve(&self, side: Side, url: &Url, connection: Connection<'_>) -> Error {
        let ((sender, commands), session) = (unbounded_channel(), connection.session.clone());
        log!(info, self, %url, cluster = session.cluster, "connected");
        self.update(|link, now| link.connected(now, side, &session.cluster));
        self.ends.borrow_mut()[side as usize] = End::Up(session, sender);
        if let [End::Up(one, _), End::Up(other, _)] = &*self.ends.borrow() {
            for error in differences([one, other]) {
                log!(warn, self, %error, "the regions differ");
            }
        }
        let result =
            connection.serve(commands, |frame| self.update(|link, now| link.receive(now, frame))).await;
        self.update(|link, now| link.disconnected(now, side));
        result.err().unwrap_or_else(|| Code::PeerUnreachable.error("a command got no answer"))
    }

    fn update(&self, event: impl FnOnce(&mut Link, Duration)) {
        event(&mut self.link.borrow_mut(), self.began.elapsed());
        self.changed.notify_one();
    }
}
