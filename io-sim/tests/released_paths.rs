//! Module paths that release 0.1.0 published. Each must still name the same item as its current path.

use std::any::TypeId;

use io_sim::{faults, nemesis, observe, operator, workload, world};

fn assert_same<Old: 'static, New: 'static>() {
    assert_eq!(TypeId::of::<Old>(), TypeId::of::<New>(), "{}", std::any::type_name::<New>());
}

#[test]
fn moved_modules_keep_their_released_paths() {
    assert_same::<io_sim::aim::Aim, nemesis::crash_points::Aim>();
    assert_same::<io_sim::apart::Apart, nemesis::edge_partition::Apart>();
    assert_same::<io_sim::branches::Whom, nemesis::rare_branches::Whom>();
    assert_same::<io_sim::calls::ByCall<u8>, workload::calls::ByCall<u8>>();
    assert_same::<io_sim::clock::Skew, world::clock::Skew>();
    assert_same::<io_sim::connections::Connections, world::connections::Connections>();
    assert_same::<io_sim::damage::Harm, nemesis::fault_atlas::Harm>();
    assert_same::<io_sim::erasing::Erasures, workload::erasures::Erasures>();
    assert_same::<io_sim::history::Observation, observe::history::Observation>();
    assert_same::<io_sim::network::Network, world::network::Network>();
    assert_same::<io_sim::observer::Watch, observe::observer::Watch>();
    assert_same::<io_sim::process::Process, world::process::Process>();
    assert_same::<io_sim::random::Random, world::random::Random>();
    assert_same::<io_sim::recipe::Recipe, faults::recipe::Recipe>();
    assert_same::<io_sim::releases::Rolling, operator::upgrade::Rolling>();
    assert_same::<io_sim::seal::StandIn, world::cipher::StandIn>();
    assert_same::<io_sim::spectator::Sight, observe::trace::Sight>();
    assert_same::<io_sim::users::Users, workload::users::Users>();
}
