//! Tests of mixed binaries in one shard (H60): every op means the same to all of them, an upgrade never
//! interrupts service, and a binary that is too old exits with an error.

use std::time::Duration;

use crate::support::cluster::Cluster;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::Fatal;
use tigerchat_core::pool::{Pool, SharedBuffer};
use tigerchat_core::shard::membership::Change;
use tigerchat_core::shard::release::{Releases, WrongRelease};
use tigerchat_core::store::superblock::OpenError;
use tigerchat_core::vsr::diagnostics::marks::Mark;
use tigerchat_core::vsr::replica::{Ignored, pool_classes};
use tigerchat_core::wire::entry::{Digest, ENTRY_HEADER, EntryHeader, RequestHeader, RequestKind};
use tigerchat_core::wire::frame::Command;
use zerocopy::IntoBytes as _;

const OLD: Releases = Releases { oldest: 1, newest: 1, hold: false };
const NEW: Releases = Releases { oldest: 1, newest: 2, hold: false };
const TOO_OLD: WrongRelease = WrongRelease { needed: 2, oldest: 1, newest: 1 };

/// Longer than every delay in an upgrade.
const ENOUGH: Duration = Duration::from_millis(600);

fn served(replicas: u8) -> Cluster {
    let mut cluster = Cluster::new(replicas);
    cluster.register();
    cluster.open_room();
    cluster
}

/// Restarts a replica with another binary.
fn restart(cluster: &mut Cluster, at: usize, binary: Releases) {
    cluster.crash(at);
    cluster.binaries[at] = binary;
    cluster.start(at);
    cluster.settle();
}

/// Upgrades all replicas but one backup, one at a time, while publishing. Returns that backup.
fn all_but_one(cluster: &mut Cluster) -> usize {
    for at in 0..2 {
        restart(cluster, at, NEW);
        cluster.pass(ENOUGH);
        cluster.register();
    }
    if cluster.primary() == Some(2) {
        assert_eq!(cluster.transfer_leader(0), None);
        cluster.pass(ENOUGH);
        cluster.register();
    }
    assert_ne!(cluster.primary(), Some(2));
    2
}

fn upgraded(replicas: u8) -> Cluster {
    let mut cluster = served(replicas);
    for at in 0..usize::from(replicas) {
        restart(&mut cluster, at, NEW);
        cluster.pass(ENOUGH);
    }
    cluster.pass(ENOUGH);
    cluster.register();
    assert_eq!(releases(&cluster), vec![2; usize::from(replicas)]);
    cluster
}

fn releases(cluster: &Cluster) -> Vec<u32> {
    let live = (0..cluster.nodes.len()).filter(|at| cluster.nodes[*at].is_some());
    live.map(|at| cluster.replica(at).release()).collect()
}

fn publish(cluster: &mut Cluster, number: u64) {
    assert_eq!(cluster.publish(number).expect("there is service").error, None);
}

#[test]
fn h60_a_shard_upgrades_without_downtime_once_all_members_run_the_next_release() {
    let mut cluster = served(3);
    let last = all_but_one(&mut cluster);
    publish(&mut cluster, 1);
    assert_eq!(releases(&cluster), [1, 1, 1], "one is old");
    assert!((0..2).any(|at| cluster.replica(at).marks().has(Mark::UpgradeWaits)));
    restart(&mut cluster, last, NEW);
    publish(&mut cluster, 2);
    cluster.pass(ENOUGH);
    publish(&mut cluster, 3);
    cluster.pass(ENOUGH);
    assert_eq!(releases(&cluster), [2, 2, 2]);
    let upgrades = (0..3).map(|at| cluster.replica(at).machine().release()).collect::<Vec<_>>();
    assert_eq!(upgrades, [2, 2, 2]);
    assert_eq!(cluster.state(0), cluster.state(1));
    assert_eq!(cluster.state(0), cluster.state(2));
}

#[test]
fn h60_an_op_keeps_its_release_whichever_binary_executes_it() {
    let mut cluster = served(3);
    (1..4).for_each(|number| publish(&mut cluster, number));
    // Before the upgrade, the new binary replays what the old one executed.
    let backup = (0..3).find(|at| cluster.primary() != Some(*at)).unwrap();
    restart(&mut cluster, backup, NEW);
    cluster.pass(ENOUGH);
    assert_eq!(cluster.replica(backup).machine().release(), 1);
    let primary = cluster.primary().unwrap();
    assert_eq!(cluster.state(backup), cluster.state(primary));
    let op = cluster.view(backup).commit;
    assert_eq!((1..=op).map(|op| cluster.replica(backup).header(op).unwrap().release.get()).max(), Some(1));
}

#[test]
fn h60_a_binary_too_old_for_its_log_exits_and_names_the_required_release() {
    let mut cluster = upgraded(3);
    publish(&mut cluster, 1);
    let backup = (0..3).find(|at| cluster.primary() != Some(*at)).unwrap();
    restart(&mut cluster, backup, OLD);
    assert_eq!(cluster.io[backup].stopped, Some(Fatal::Release(TOO_OLD)));
    assert!(cluster.io[backup].sent.is_empty(), "it said nothing");
    assert_eq!(
        TOO_OLD.to_string(),
        "16012: the data file needs release 2, but this binary supports 1 to 1: use a newer binary"
    );
    cluster.nodes[backup] = None;
    publish(&mut cluster, 2);
    // Once the superblock names a checkpoint or log of the new release, the old binary cannot even open the
    // file.
    cluster.binaries[backup] = NEW;
    cluster.start(backup);
    cluster.pass(ENOUGH);
    (3..40).for_each(|number| publish(&mut cluster, number));
    cluster.pass(ENOUGH);
    cluster.crash(backup);
    cluster.binaries[backup] = OLD;
    assert_eq!(cluster.try_start(backup), Err(OpenError::Release(TOO_OLD)));
    cluster.binaries[backup] = NEW;
    cluster.start(backup);
    cluster.pass(ENOUGH);
    assert_eq!(cluster.state(0), cluster.state(1));
    assert_eq!(cluster.state(0), cluster.state(2));
}

#[test]
fn h60_a_binary_that_no_longer_runs_the_release_of_a_checkpoint_does_not_open_it() {
    let mut cluster = served(3);
    cluster.crash(1);
    cluster.binaries[1] = Releases { oldest: 2, newest: 3, hold: false };
    let error = cluster.try_start(1).unwrap_err();
    assert_eq!(error, OpenError::Release(WrongRelease { needed: 1, oldest: 2, newest: 3 }));
    assert!(error.to_string().ends_with("use an older binary"), "{error}");
}

#[test]
fn h60_an_upgrade_that_met_a_downgrade_is_undone_and_the_shard_serves_under_the_old_release() {
    let mut cluster = served(3);
    let last = all_but_one(&mut cluster);
    let primary = cluster.primary().unwrap();
    // The upgrade entry is only in the primary's log.
    cluster.lost = vec![Command::Prepare];
    restart(&mut cluster, last, NEW);
    for _ in 0..150 {
        cluster.pass(Duration::from_millis(1));
        if cluster.replica(primary).header(cluster.view(primary).op).unwrap().release.get() == 2 {
            break;
        }
    }
    let op = cluster.view(primary).op;
    assert_eq!(cluster.replica(primary).header(op).unwrap().release.get(), 2);
    assert_eq!(cluster.primary(), Some(primary));
    cluster.crash(primary);
    let others: Vec<usize> = (0..3).filter(|at| *at != primary).collect();
    cluster.lost.clear();
    others.iter().for_each(|at| restart(&mut cluster, *at, OLD));
    cluster.pass(Duration::from_secs(2));
    cluster.register();
    publish(&mut cluster, 1);
    cluster.start(primary);
    cluster.pass(ENOUGH);
    assert_eq!(releases(&cluster), [1, 1, 1]);
    assert_eq!(cluster.replica(primary).header(op).unwrap().release.get(), 1, "another entry has its place");
    // No harm is done: the next attempt succeeds.
    others.iter().for_each(|at| {
        restart(&mut cluster, *at, NEW);
        cluster.pass(ENOUGH);
    });
    cluster.pass(ENOUGH);
    assert_eq!(releases(&cluster), [2, 2, 2]);
}

#[test]
fn h60_a_late_downgrade_refuses_the_upgrade_entry_and_exits_when_it_commits() {
    let mut cluster = served(3);
    let last = all_but_one(&mut cluster);
    restart(&mut cluster, last, NEW);
    // It announced the next release and then crashed.
    cluster.crash(last);
    cluster.pass(Duration::from_millis(150));
    let primary = cluster.primary().unwrap();
    assert_eq!(cluster.replica(primary).release(), 2);
    restart(&mut cluster, last, OLD);
    cluster.pass(ENOUGH);
    assert_eq!(cluster.io[last].stopped, Some(Fatal::Release(TOO_OLD)));
    let marks = cluster.replica(last).marks();
    assert!(marks.has(Mark::ReleaseBeyond) && marks.has(Mark::ReleaseEnds));
    assert_eq!(cluster.replica(last).release(), 1, "it executed nothing of it");
    cluster.nodes[last] = None;
    publish(&mut cluster, 1);
    restart(&mut cluster, last, NEW);
    cluster.pass(ENOUGH);
    assert_eq!(cluster.state(last), cluster.state(primary));
}

#[test]
fn h60_one_replica_that_holds_its_release_blocks_the_upgrade() {
    let mut cluster = served(3);
    for at in 0..3 {
        restart(&mut cluster, at, Releases { hold: at == 1, ..NEW });
        cluster.pass(ENOUGH);
    }
    cluster.pass(Duration::from_secs(2));
    assert_eq!(releases(&cluster), [1, 1, 1]);
    restart(&mut cluster, 1, NEW);
    cluster.pass(ENOUGH);
    assert_eq!(releases(&cluster), [2, 2, 2]);
}

#[test]
fn h60_the_release_of_an_exited_process_is_ignored() {
    let mut cluster = served(3);
    for at in 0..3 {
        restart(&mut cluster, at, Releases { hold: at == 0, ..NEW });
        cluster.pass(ENOUGH);
    }
    // All announced the release once, but one has been down for long and may return with an older binary.
    cluster.crash(1);
    cluster.pass(ENOUGH);
    restart(&mut cluster, 0, NEW);
    cluster.pass(Duration::from_secs(2));
    assert_eq!(releases(&cluster), [1, 1]);
    restart(&mut cluster, 1, NEW);
    cluster.pass(ENOUGH);
    assert_eq!(releases(&cluster), [2, 2, 2]);
}

#[test]
fn h60_a_standby_whose_binary_is_too_old_is_not_promoted() {
    let mut cluster = upgraded(3);
    let standby = cluster.join();
    assert_eq!(cluster.change(&Change::Standby { id: standby, address: Vec::new() }), None);
    cluster.pass(ENOUGH);
    let (at, primary) = (usize::from(standby.0), cluster.primary().unwrap());
    cluster.forge(at, primary, Command::Ping, |frame| {
        frame.header.release = 1.into();
        frame.header.config = 1.into();
    });
    assert_eq!(cluster.change_once(&Change::Promote { id: standby }), Some(ErrorCode::ReleaseUnfit));
    cluster.pass(ENOUGH);
    assert_eq!(cluster.change(&Change::Promote { id: standby }), None, "it really runs it");
}

#[test]
fn h60_a_joining_replica_with_too_old_a_binary_exits() {
    let mut cluster = upgraded(3);
    (1..40).for_each(|number| publish(&mut cluster, number));
    cluster.binaries[0] = OLD;
    let standby = cluster.join();
    assert_eq!(cluster.change(&Change::Standby { id: standby, address: Vec::new() }), None);
    cluster.pass(Duration::from_secs(2));
    let at = usize::from(standby.0);
    assert_eq!(cluster.io[at].stopped, Some(Fatal::Release(TOO_OLD)), "the state is of a newer release");
    assert_eq!(cluster.replica(at).release(), 1);
    publish(&mut cluster, 40);
}

#[test]
fn h60_no_members_change_while_an_upgrade_is_in_flight() {
    let mut cluster = served(3);
    let last = all_but_one(&mut cluster);
    let primary = cluster.primary().unwrap();
    cluster.lost = vec![Command::PrepareOk];
    restart(&mut cluster, last, NEW);
    cluster.pass(Duration::from_millis(120));
    let head = cluster.view(primary).op;
    assert_eq!(cluster.replica(primary).header(head).unwrap().release.get(), 2);
    let gone = Change::Remove { id: tigerchat_core::types::ReplicaId(last as u16) };
    assert_eq!(cluster.change_once(&gone), Some(ErrorCode::ChangeInFlight));
    cluster.lost.clear();
    cluster.pass(ENOUGH);
    assert_eq!(cluster.replica(primary).release(), 2);
}

/// A possibly invalid entry after a backup's head, as a faulty primary might send, with this release and these
/// requests.
fn entry_after(cluster: &Cluster, at: usize, release: u32, kinds: &[RequestKind]) -> (EntryHeader, Vec<u8>) {
    let request = |kind: &RequestKind| {
        let (client, session, number, size) = (0.into(), 0.into(), 0.into(), 0.into());
        let digest = RequestHeader::digest_of(&[]).into();
        RequestHeader { client, session, number, size, kind: (*kind as u32).into(), digest }
    };
    let body: Vec<u8> = kinds.iter().flat_map(|kind| request(kind).as_bytes().to_vec()).collect();
    let mut header = cluster.replica(at).header(cluster.view(at).op).expect("the head is known");
    header.parent = header.digest();
    header.op = (header.op.get() + 1).into();
    header.size = u32::try_from(ENTRY_HEADER + body.len()).unwrap().into();
    (header.release, header.body) = (release.into(), Digest::of(&body));
    (header, body)
}

fn message(cluster: &Cluster, parts: &[&[u8]]) -> Option<SharedBuffer> {
    let mut draft = Pool::new(&pool_classes(&cluster.config, 1)).draft(parts.concat().len())?;
    draft.extend(&parts.concat()).ok()?;
    Some(draft.seal())
}

fn malformed(cluster: &Cluster, at: usize) -> u64 {
    cluster.replica(at).ignored()[Ignored::Malformed as usize]
}

/// A cluster in which backup 1 supports several releases beyond the current one.
fn far_ahead() -> Cluster {
    let mut cluster = served(3);
    restart(&mut cluster, 1, Releases { oldest: 1, newest: 9, hold: false });
    cluster.pass(ENOUGH);
    assert_eq!((cluster.primary(), releases(&cluster)), (Some(0), vec![1, 1, 1]));
    cluster
}

#[test]
fn h60_a_backup_lets_a_release_rise_by_one_and_with_an_upgrade_only() {
    use RequestKind::{Reconfigure, Upgrade};
    let mut cluster = far_ahead();
    let entries: [(u32, &[RequestKind], bool); 10] = [
        (1, &[Reconfigure], true),
        (2, &[Reconfigure], false),
        (2, &[], false),
        (3, &[Upgrade], false),
        (0, &[Upgrade], false),
        (2, &[Reconfigure, Upgrade, Reconfigure], true),
        (1, &[Reconfigure], false),
        (2, &[Reconfigure], true),
        (4, &[Upgrade], false),
        (3, &[Upgrade], true),
    ];
    for (release, kinds, taken) in entries {
        let (head, dropped) = (cluster.view(1).op, malformed(&cluster, 1));
        let (header, body) = entry_after(&cluster, 1, release, kinds);
        let payload = message(&cluster, &[header.as_bytes(), &body]);
        let view = cluster.view(1).view;
        cluster.forge(0, 1, Command::Prepare, |frame| {
            (frame.header.view, frame.header.op) = (view.into(), header.op);
            // The sender's status is normal.
            frame.header.flags = 2.into();
            frame.payload = payload;
        });
        let what = format!("release {release} with {kinds:?}");
        assert_eq!(cluster.view(1).op, head + u64::from(taken), "{what}");
        assert_eq!(malformed(&cluster, 1), dropped + u64::from(!taken), "{what}");
    }
}

#[test]
fn h60_the_log_of_a_view_in_which_a_release_is_skipped_or_goes_back_is_malformed() {
    for (release, taken) in [(0, false), (1, true), (2, true), (3, false)] {
        let mut cluster = far_ahead();
        let dropped = malformed(&cluster, 1);
        let head = cluster.replica(1).header(cluster.view(1).op).unwrap();
        let (header, _) = entry_after(&cluster, 1, release, &[RequestKind::Upgrade]);
        let payload = message(&cluster, &[&[0; 32], header.as_bytes(), head.as_bytes()]);
        cluster.forge(0, 1, Command::StartView, |frame| {
            (frame.header.view, frame.header.op) = (3.into(), header.op);
            frame.payload = payload;
        });
        while cluster.complete_one(1) {}
        let expected = if taken { (3, header.op.get()) } else { (0, head.op.get()) };
        assert_eq!((cluster.view(1).view, cluster.view(1).op), expected, "release {release}");
        assert_eq!(malformed(&cluster, 1), dropped + u64::from(!taken), "release {release}");
    }
}

#[test]
fn h60_only_the_primary_proposes_an_upgrade() {
    let mut cluster = served(3);
    let last = all_but_one(&mut cluster);
    let primary = cluster.primary().unwrap();
    // The others see nothing of it for a while.
    cluster.lost = vec![Command::Prepare];
    restart(&mut cluster, last, NEW);
    cluster.pass(Duration::from_millis(150));
    let proposed = |at: usize| cluster.replica(at).marks().has(Mark::UpgradeProposed);
    assert_eq!((cluster.primary(), releases(&cluster)), (Some(primary), vec![1, 1, 1]));
    assert_eq!((0..3).filter(|at| proposed(*at)).collect::<Vec<_>>(), [primary]);
}

/// An upgrade queued behind entries in flight is requested only once. It is dropped if a member goes down
/// meanwhile, because that member may return with an older binary.
#[test]
fn h60_an_upgrade_is_queued_once_and_dropped_when_a_member_is_gone() {
    let mut cluster = served(3);
    let last = all_but_one(&mut cluster);
    let primary = cluster.primary().unwrap();
    cluster.lost = vec![Command::Prepare];
    for number in 1..=2 {
        assert_eq!(cluster.publish(number), None, "it is in flight");
    }
    restart(&mut cluster, last, NEW);
    cluster.pass(Duration::from_millis(350));
    assert!(cluster.replica(primary).marks().has(Mark::UpgradeProposed));
    let [waits, ..] = cluster.replica(primary).loads();
    assert_eq!((waits.what, waits.holds), ("requests that wait", 1));
    cluster.crash(last);
    cluster.pass(Duration::from_millis(500));
    cluster.lost.clear();
    cluster.pass(ENOUGH);
    assert_eq!((cluster.primary(), releases(&cluster)), (Some(primary), vec![1, 1]));
    assert_eq!(cluster.view(primary).commit, cluster.view(primary).op, "what was in flight is committed");
}

#[test]
fn h60_a_binary_too_old_for_a_views_log_names_the_release_of_the_head() {
    let mut cluster = served(3);
    let head = cluster.replica(1).header(cluster.view(1).op).unwrap();
    let (header, _) = entry_after(&cluster, 1, 2, &[RequestKind::Upgrade]);
    let payload = message(&cluster, &[&[0; 32], header.as_bytes(), head.as_bytes()]);
    cluster.binaries[1] = OLD;
    cluster.crash(1);
    cluster.start(1);
    cluster.settle();
    cluster.forge(0, 1, Command::StartView, |frame| {
        (frame.header.view, frame.header.op) = (3.into(), header.op);
        frame.payload = payload;
    });
    assert_eq!(cluster.io[1].stopped, Some(Fatal::Release(TOO_OLD)));
}

/// A reformatted disk restarts its incarnation numbers, and its frames must still count.
#[test]
fn h60_a_reformatted_standby_does_not_block_an_upgrade() {
    let mut cluster = Cluster::new(3).rejecting_replays();
    cluster.binaries.fill(OLD);
    cluster.register();
    cluster.open_room();
    let id = cluster.join();
    assert_eq!(cluster.change(&Change::Standby { id, address: Vec::new() }), None);
    for at in 0..3 {
        restart(&mut cluster, at, NEW);
        cluster.pass(ENOUGH);
    }
    for _ in 0..5 {
        restart(&mut cluster, 3, OLD);
        cluster.pass(ENOUGH);
    }
    assert_eq!(releases(&cluster), [1; 4]);
    cluster.format_to_join(3);
    restart(&mut cluster, 3, NEW);
    cluster.pass(ENOUGH * 2);
    assert_eq!(releases(&cluster), [2; 4]);
}

/// A peer claims an impossibly high head op. No replica may iterate up to it.
#[test]
fn a_claim_of_an_endless_log_causes_no_work() {
    let mut cluster = served(3);
    let (mut header, _) = entry_after(&cluster, 1, 1, &[]);
    header.op = (1 << 61).into();
    let payload = message(&cluster, &[&[0; 32], header.as_bytes()]);
    cluster.forge(2, 1, Command::DoViewChange, |frame| {
        (frame.header.view, frame.header.op) = (1.into(), header.op);
        frame.payload = payload;
    });
    cluster.pass(ENOUGH * 3);
    cluster.register();
    publish(&mut cluster, 1);
}
