//! Module paths that release 0.1.0 published. Each must still name the same item as its current path.

use std::any::TypeId;

use tigerchat_core::vsr::{diagnostics, maintenance, view};
use tigerchat_core::wire::flags;
use tigerchat_core::{chat, machine, metrics, offline, pool, restore, shard, store, vsr};

fn assert_same<Old: 'static, New: 'static>() {
    assert_eq!(TypeId::of::<Old>(), TypeId::of::<New>(), "{}", std::any::type_name::<New>());
}

#[test]
#[expect(unused_qualifications, reason = "the released paths are what is tested")]
fn moved_modules_keep_their_released_paths() {
    assert_same::<vsr::abdication::Abdication, view::abdication::Abdication>();
    assert_same::<vsr::clock::Interval, view::clock::Interval>();
    assert_same::<vsr::hand_over::HandOvers, view::leader_transfer::HandOvers>();
    assert_same::<vsr::load::Load, metrics::Load>();
    assert_same::<vsr::machine::At, machine::At>();
    assert_same::<vsr::marks::Mark, diagnostics::marks::Mark>();
    assert_same::<vsr::membership::Members, shard::membership::Members>();
    assert_same::<vsr::offline::Stopped, offline::Stopped>();
    assert_same::<vsr::quorum::Quorums, shard::quorum::Quorums>();
    assert_same::<vsr::release::Releases, shard::release::Releases>();
    assert_same::<vsr::release::WrongRelease, shard::release::WrongRelease>();
    assert_same::<vsr::scrub::Scrubbed, maintenance::scrub::Scrubbed>();
    assert_same::<vsr::sessions::Sessions, vsr::edges::sessions::Sessions>();
    assert_same::<store::reborn::Reborn, restore::Reborn>();
    assert_same::<chat::Limits, shard::limits::Limits>();
}

#[test]
fn moved_constants_keep_their_released_paths() {
    assert_eq!(vsr::PIPELINE_MAX, shard::PIPELINE_MAX);
    assert_eq!(vsr::SUFFIX_MAX, shard::SUFFIX_MAX);
    assert_eq!(vsr::LINEARIZABLE, flags::query::LINEARIZABLE);
    assert_eq!(vsr::sessions::NO_ROOM, flags::eviction::SESSIONS_FULL);
    assert_eq!(vsr::load::LOADS, diagnostics::load::LOADS);
}

#[test]
fn renamed_types_keep_their_released_names() {
    assert_same::<vsr::replica::View, vsr::replica::ReplicaInfo>();
    assert_same::<vsr::replica::Start, vsr::replica::StartOptions>();
    assert_same::<pool::Message, pool::SharedBuffer>();
}
