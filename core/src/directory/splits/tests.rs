//! The limits of splits, and their restore.

use super::*;
use crate::chat::Chat;
use crate::chat::tests::LAYOUT;
use crate::chat::tests::disk::Disk;
use crate::directory::observed::unfit;
use crate::directory::steward::create;
use crate::directory::testing::{cluster, founding, recover};
use crate::directory::{Change, Observed, ReplicaReport, Request};
use crate::errors::ErrorCode;
use crate::machine::{At, Machine as _};
use crate::shard::limits::Limits;

const TENANT: TenantId = TenantId(1);

fn one_shard() -> (Directory, Observed) {
    let (mut directory, observed) = cluster(&["", "", ""], 1);
    let add = Change::AddTenant {
        id: TENANT,
        name: "acme".into(),
        shards: [ShardId(1)].into(),
        is_dedicated: false,
    };
    for change in [add, Change::TenantReady { id: TENANT }] {
        directory.apply(&change).unwrap();
    }
    (directory, observed)
}

fn split(state: &mut (Directory, Observed), part: SplitPart) -> Result<(), ErrorCode> {
    split_tenant(state, TENANT, part)
}

fn split_tenant(
    (directory, observed): &mut (Directory, Observed),
    tenant: TenantId,
    part: SplitPart,
) -> Result<(), ErrorCode> {
    let begin = Request::Split { tenant, part, is_dedicated: false }
        .resolve(directory, observed)
        .map_err(|it| it.code)?;
    directory.apply(&begin.unwrap()).unwrap();
    for change in [SplitChange::Fence { config: 1, view: 1 }, SplitChange::Decide { op: 9 }, SplitChange::End]
    {
        directory.apply(&Change::Split { change }).unwrap();
    }
    let shard = directory.highest_shard;
    let Placed { id, node, .. } = directory.shards[&shard].replicas[0];
    let leader =
        ReplicaReport { shard, id, leads_for: Some(core::time::Duration::ZERO), ..ReplicaReport::default() };
    observed.nodes.get_mut(&node).unwrap().report.replicas.push(leader);
    Ok(())
}

#[test]
fn a_tenant_grows_from_one_shard_to_256_and_is_restored_with_them() {
    let mut state = one_shard();
    for shard in (0..8).flat_map(|round| 1..=1 << round) {
        split(&mut state, SplitPart::Half(ShardId(shard))).unwrap();
    }
    assert_eq!(split(&mut state, SplitPart::Half(ShardId(1))), Err(ErrorCode::PlacementInvalid));
    split(&mut state, SplitPart::All(ShardId(1))).unwrap();

    let mut restored = Directory::default();
    restored.apply(&founding(&["", "", ""], 1).restoring(&state.0).unwrap()).unwrap();
    let shards = &restored.tenants[0].shards;
    assert_eq!((shards.len(), shards[0]), (256, ShardId(257)));
    for &shard in shards {
        assert_eq!(restored.buckets_on(TENANT, shard).iter().count(), 16);
        assert_eq!(restored.buckets_on(TENANT, shard), state.0.buckets_on(TENANT, shard));
    }
}

#[test]
fn a_restored_split_ends_at_a_later_fork_of_either_side() {
    for (forked, shared_op) in [(None, 9), (Some(ShardId(1)), 0), (Some(ShardId(2)), 0)] {
        let mut state = one_shard();
        split(&mut state, SplitPart::Half(ShardId(1))).unwrap();
        if let Some(shard) = forked {
            recover(&mut state.0, shard, 1);
        }

        let mut restored = Directory::default();
        restored.apply(&founding(&["", "", ""], 1).restoring(&state.0).unwrap()).unwrap();
        assert_eq!(restored.splits()[0].op, shared_op, "{forked:?}");
    }
}

#[test]
fn a_side_that_is_restored_empty_shares_no_op() {
    let mut state = one_shard();
    split(&mut state, SplitPart::Half(ShardId(1))).unwrap();

    let shared_op = |empty| state.0.with_empty_shards(&[ShardId(empty)]).splits()[0].op;
    assert_eq!([1, 2, 3].map(shared_op), [0, 0, 9]);
}

#[test]
fn single_buckets_move_while_the_ranges_fit_in_a_title() {
    let mut state = one_shard();
    split(&mut state, SplitPart::Half(ShardId(1))).unwrap();
    let moved =
        (3000..4000).step_by(2).take_while(|bucket| split(&mut state, SplitPart::Bucket(*bucket)).is_ok());
    assert_eq!(moved.count(), RANGES_MAX - 1);
    let holding = crate::chat::Holding {
        buckets: state.0.buckets_on(TENANT, ShardId(2)),
        split: u32::MAX,
        is_home: true,
    };
    assert!(alloc::format!("{holding}").len() < crate::wire::rooms::TITLE_MAX);
}

#[test]
fn a_split_needs_disk_space_for_each_copy() {
    let mut state = one_shard();
    state.1.barred.push(unfit(ShardId(1), NodeId(2)));
    assert_eq!(split(&mut state, SplitPart::Half(ShardId(1))), Err(ErrorCode::PlacementImpossible));
}

#[test]
fn an_empty_shard_gets_a_range_for_each_tenant_that_has_left_it() {
    let shard = ShardId(1);
    let id = TenantId(2);
    let mut state = one_shard();
    let add = Change::AddTenant { id, name: "other".into(), shards: [shard].into(), is_dedicated: false };
    for change in [add, Change::TenantReady { id }] {
        state.0.apply(&change).unwrap();
    }
    split(&mut state, SplitPart::Half(shard)).unwrap();
    split_tenant(&mut state, id, SplitPart::All(shard)).unwrap();
    recover(&mut state.0, shard, 1);

    let next_room = |first_holding: &str| {
        let mut chat = Chat::new(Limits::tiny(), &LAYOUT);
        let mut disk = Disk::default();
        chat.set_release(4);
        for (op, (room, title)) in
            (2..).step_by(2).zip([("buckets", None), ("buckets.1", Some(first_holding))])
        {
            let mut command = Vec::new();
            create(room, title, &mut command);

            disk.flush(&mut chat, op - 1);
            let at = At { op, index: 0, time: 1_800_000_000_000_000_000 + op };
            chat.prefetch(at.time, &mut [&command[..]].into_iter(), &mut 0, &mut disk).unwrap();
            chat.set_time(at.time, None);
            chat.apply(at, 1, &command, &mut Vec::new(), &mut Vec::new());
        }
        missing_range(&state.0, shard, &chat).map(|room| room.name)
    };

    assert_eq!(next_room("0-2047 0 1"), None, "the first split is repeated first");
    assert_eq!(next_room("0-2047 2 1").as_deref(), Some("buckets.2"));
}
