//! The workloads of an application: teams of users, each with a connection, who share private rooms.

use tigerchat_core::types::{ConnectionId, RELEASE};

use crate::{Request, SUBSCRIBERS, Workloads};

/// The number of users. Each creates one room, which has the user's number.
const USERS: u64 = 100;
/// The members of a room, and the rooms of a user.
const TEAM: u64 = 5;
const MESSAGES_PER_ROOM: u64 = 20;
/// A room's last sequence. Its first entry is its creation.
const HEAD: u64 = 1 + MESSAGES_PER_ROOM;
const FIRST_CONNECTION: u64 = SUBSCRIBERS + 1;
/// The commands in flight, except for publishes.
const BATCH: u64 = 10;
/// Enough ops for two intervals, after which earlier rows and messages are in blocks.
const FLUSH: [(u64, u64); 1] = [(1, 256)];

/// The user who is `step` places after this user in their team.
fn teammate(user: u64, step: u64) -> u64 {
    user / TEAM * TEAM + (user + step) % TEAM
}

impl Workloads {
    pub(crate) fn count_application(&mut self) {
        self.cluster.run_until(|cluster| cluster.replicas().all(|replica| replica.release() == RELEASE));
        self.create_teams();

        self.publish(0..1, &FLUSH);
        self.count("private", Self::publish_privately);

        self.publish(0..1, &FLUSH);
        self.count("marker", Self::mark_as_read);
        self.count("page", Self::read_last_pages);
        self.count("inbox", Self::read_inboxes);
    }

    /// Sends a command from each user, `batch` at a time. Each reply contains `expected` this many `times`.
    fn ask_as_each_user(&mut self, batch: u64, expected: &str, times: u64, command: impl Fn(u64) -> String) {
        let request =
            |user| Request { connection: ConnectionId(FIRST_CONNECTION + user), command: command(user) };
        let requests: Vec<Request> = (0..USERS).map(request).collect();
        for requests in requests.chunks(batch as usize) {
            self.exchange(requests, expected, times * requests.len() as u64);
        }
    }

    fn create_teams(&mut self) {
        for user in 0..USERS {
            let connection = FIRST_CONNECTION + user;
            self.connect(connection..connection + 1, &format!("user-{user}"));
        }

        self.ask_as_each_user(BATCH, r#""room_create":{"#, 1, |user| {
            let members: Vec<_> = (1..TEAM).map(|step| format!("user-{}", teammate(user, step))).collect();
            format!(r#"{{"id":2,"room_create":{{"room":"team-{user}","members":{members:?}}}}}"#)
        });
    }

    fn publish_privately(&mut self) {
        let body = "x".repeat(98);
        for round in 0..MESSAGES_PER_ROOM {
            let millis = self.cluster.now().wall.0 / 1_000_000;
            self.ask_as_each_user(USERS, r#""duplicate":false"#, 1, |user| {
                let room = teammate(user, round);
                let key = format!("{millis:012x}{round:010x}{user:010x}");
                format!(r#"{{"id":3,"publish":{{"room":"team-{room}","key":"{key}","body":"{body}"}}}}"#)
            });
        }
    }

    fn mark_as_read(&mut self) {
        for step in 0..TEAM {
            self.ask_as_each_user(BATCH, r#""read":{"#, 1, |user| {
                format!(r#"{{"id":4,"read":{{"room":"team-{}","seq":"{HEAD}"}}}}"#, teammate(user, step))
            });
        }
        assert_eq!(self.cluster.marker_queries, 0, "a marker has caused a read at a replica");
    }

    fn read_last_pages(&mut self) {
        self.ask_as_each_user(BATCH, r#""salt""#, MESSAGES_PER_ROOM, |user| {
            format!(r#"{{"id":5,"history":{{"room":"team-{user}","limit":{MESSAGES_PER_ROOM}}}}}"#)
        });
    }

    fn read_inboxes(&mut self) {
        self.ask_as_each_user(BATCH, r#""last":{"#, TEAM, |_| r#"{"id":6,"rooms":{}}"#.to_owned());
    }
}
