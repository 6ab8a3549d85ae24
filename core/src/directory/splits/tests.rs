//! The limits of splits, and their restore.

use super::*;
use crate::directory::observed::unfit;
use crate::directory::testing::{cluster, founding};
use crate::directory::{Change, Observed, ReplicaReport, Request};
use crate::errors::ErrorCode;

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

fn split((directory, observed): &mut (Directory, Observed), part: SplitPart) -> Result<(), ErrorCode> {
    let begin = Request::Split { tenant: TENANT, part, is_dedicated: false }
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
