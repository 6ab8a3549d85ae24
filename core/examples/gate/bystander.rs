//! The workload of a light sender who publishes just after a burst from many backends.

use tigerchat_core::io::EdgeEvent;
use tigerchat_core::types::ConnectionId;

use crate::Workloads;

const BACKENDS: u64 = 16;
const IN_FLIGHT: u64 = 64;
/// The commands that commit before the light sender's. The first backend fills the budget of 64. Each other backend has
/// one turn before the light sender arrives, and one while it waits.
const AHEAD: u64 = 64 + 2 * (BACKENDS - 1);
const PUBLISH: &str = r#"{"id":3,"publish":{"room":"busy","body":"x"}}"#;

impl Workloads {
    /// Needs a new cluster whose edge has a budget.
    pub(crate) fn count_bystander(&mut self) {
        self.connect(0..1 + BACKENDS, "ada");
        self.ask(&[r#"{"id":2,"room_open":{"room":"busy"}}"#.into()], r#""room_open""#, 1);

        self.count("bystander", |it| {
            let backends = (0..BACKENDS * IN_FLIGHT).map(|number| ConnectionId(1 + number / IN_FLIGHT));
            it.cluster
                .send(backends.map(|connection| EdgeEvent::Frame { connection, bytes: PUBLISH.as_bytes() }));
            it.ask(&[PUBLISH.into()], r#""duplicate":false"#, 1);
            it.cluster.run_until(|cluster| cluster.edge().is_idle());
        });

        let reply = String::from_utf8_lossy(&self.cluster.received);
        assert!(
            reply.contains(&format!(r#""seq":"{}""#, AHEAD + 1)),
            "expected {AHEAD} commands before {reply}"
        );
    }
}
