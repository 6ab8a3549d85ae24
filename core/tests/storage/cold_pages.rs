//! The disk reads of pages with empty caches and blocks of production size, in the regression gate's cluster.

#[path = "../../examples/gate/cluster.rs"]
mod cluster;
#[path = "../../examples/gate/cold.rs"]
mod cold;

use tigerchat_core::store::layout::SECTOR;

use self::cold::{ROOM, Scattered, THREAD};

#[test]
fn twenty_messages_in_twenty_runs_take_at_most_256_kib_after_a_restart() {
    let mut scattered = Scattered::new();
    for timeline in [ROOM, THREAD] {
        let bytes = scattered.read_cold(&timeline);
        assert!((20 * SECTOR..=256 << 10).contains(&bytes), "{bytes}");
    }
}
