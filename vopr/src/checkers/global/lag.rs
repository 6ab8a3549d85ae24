//! The `global-lag` checker (I82): after healing, the relays become idle and every attached peer's lag is zero. A dead region
//! is detached, and no other is.

use io_sim::observe::global::{GlobalEvent, REGIONS};

use super::{Run, require};

pub(super) fn check(run: &Run, _: usize, event: &GlobalEvent) -> Result<(), String> {
    match event {
        GlobalEvent::Unsettled(why) => Err(format!("long after healing, {why}")),
        GlobalEvent::End(audits) => audits.iter().try_for_each(|audit| {
            let peers = audit.info["peers"].as_array().into_iter().flatten();
            let current = peers.filter(|it| it["detached"] != true && it["lag"] == 0 && it["lag_ms"] == 0);
            let is_current = |region: usize| current.clone().any(|it| it["region"] == REGIONS[region]);
            let mut others = (0..REGIONS.len()).filter(|it| *it != audit.region);
            require(others.all(|it| is_current(it) != (run.dead == Some(it))), || {
                format!("{} ends with the peers {}", run.copy(audit.region, &audit.room), audit.info["peers"])
            })
        }),
        _ => Ok(()),
    }
}
