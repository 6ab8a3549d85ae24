//! The runs that once failed: each recipe in `regressions/`, and the seed that it was shrunk from.

use std::fs;

use io_sim::{Recipe, Simulation};
use vopr::shrink::{judge, judge_simulation};

#[test]
fn runs_that_once_failed_pass() {
    let files = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/regressions")).unwrap();
    let paths: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    assert!(!paths.is_empty());
    for path in paths {
        let shrunk = Recipe::parse(&fs::read_to_string(&path).unwrap()).unwrap();
        assert_eq!(judge(&shrunk), None, "{}", path.display());
        assert_eq!(judge(&Recipe::of(&shrunk.plan, shrunk.seed)), None, "seed {}", shrunk.seed);
    }
}

#[test]
#[ignore = "slow; .ci/nightly runs it"]
fn swarm_seeds_that_once_failed_pass() {
    for (seed, cause) in [
        (180_022_008_886, "a restarted replica becomes primary before it has measured any clock"),
        (180_022_009_936, "an edge loses its session, and resends a write within 30 ms"),
        (180_022_000_693, "an edge pushes a mention before it has asked for the shard's new release"),
        (179_920_001_028, "a page after the last expired entry"),
        (179_920_001_480, "an idle primary crashes and is back within a millisecond"),
        (180_006_012_271, "an edge repeats a stored message in a new session, after its room's deletion"),
        (180_009_011_989, "an edge follows a dead replica while a terminal's last lines commit"),
        (180_010_002_045, "a replayed follow request brings back an old filter"),
        (180_018_000_383, "a global room of release 3 is to gain a region"),
        (180_022_021_886, "a user's deletion reads a room's first entry before a client erases it"),
        (180_022_020_753, "an erasure completes while the tree of texts is empty"),
        (180_026_000_049, "a user reads a thread of a room that they subscribe to"),
        (180_030_002_986, "a terminal shows the removal of an encrypted file"),
        (180_026_001_002, "a dead replica keeps the shard at a release without `around_unread`"),
        (180_048_104_451, "a device flushes its backup just after its user has returned to a room"),
        (180_048_819_174, "a deleted user's title of a global room was set again by another"),
        (180_048_921_190, "an outage leaves dozens of executions of two calls in one round"),
        (180_049_010_246, "a client's edge is minutes behind a full key table"),
        (180_049_012_782, "a new primary that knows too few clocks continues a late entry's time"),
        (180_050_005_032, "an edge lists devices before it has learned of an upgrade"),
        (180_050_009_521, "a copy that has no entry of its room's creation is deleted"),
        (180_050_022_791, "an edge whose clock is ahead opens a direct room at a full key table"),
        (180_051_013_454, "a push of the inbox arrives after the entry that has removed its user"),
        (180_051_023_076, "the inbox's search behind an erased message uses up its blocks"),
        (180_051_023_586, "an edge is ahead and its shard behind, when a direct room is opened"),
        (180_051_025_851, "a resumed backup brings back a text after the wait for answers"),
        (180_051_027_647, "a blocked user writes to a group at release 3"),
        (180_052_001_351, "a merged page without replies counts a reply of release 3"),
        (180_053_015_797, "a shard's time stalls between two deletions"),
    ] {
        assert_eq!(judge(&Recipe::of(&io_sim::Plan::SWARM, seed)), None, "{cause}");
    }
}

const CLUSTER_SEEDS: &[(u64, &str)] = &[
    (180_022_001_135, "a user is removed from a listed room before the edge has loaded the memberships"),
    (180_022_001_765, "a message gets a new key while a timeline still has its lost entry"),
    (655_224_809_985, "the target of a move dies just before its promotion"),
    (183_001_396_300, "a node dies just before the faults end"),
    (589_891_445_975, "a repair goes to the node that an unfinished move leaves"),
    (180_048_611_565, "a stored position is retracted to a fork from before its room's split"),
    (180_048_614_370, "a webhook's entry has the sequence of a mention that a fork has lost"),
    (180_048_619_195, "a draft is committed just after an older store of its device has read the log"),
    (180_048_619_465, "a promotion loses the link of a device that is owed its history"),
    (180_048_619_745, "the lost side of the directory ends a split after a recovery"),
    (180_048_620_180, "a recovery keeps an attempt of a draft that had no reply"),
    (180_048_623_355, "a recovery keeps the uncommitted creation of a global room"),
    (180_048_626_265, "a replica counts unread replies before its first op after a restart"),
    (180_048_720_365, "the lost history skips an expired entry of a webhook after its fork"),
    (26, "an edge drains before a client has logged in"),
    (119, "the login of a terminal is refused for a while"),
    (705, "a recovery loses the id of the directory's beginning"),
    (1_000, "a lost block is repeated without the name of its connected blocker"),
    (180_002_017_505, "half a frame of one probe arrives during the next"),
    (180_005_003_800, "a mirror's request for blocks is replayed"),
    (25, "a timeline reads its window before the room's shard has its copy of a block"),
    (180_011_016_195, "a shard's first mirror falls behind before the others are placed"),
    (180_012_001_080, "the longest log is that of a former member, which crashes before it runs as a mirror"),
    (180_016_001_625, "a new shard's election needs a replica that has not reached the fence"),
    (180_019_010_055, "a restored file loses a write of its superblock"),
    (180_022_004_005, "a shard restarts empty after a second tenant has left it"),
    (180_022_003_680, "a fork keeps a write's first attempt, and Matrix has its lost retry"),
    (180_022_005_270, "an unused shard with mirrors begins again while its volumes are missing"),
    (180_022_013_380, "a sequence gets a receipt before a restore, and another after it"),
    (180_048_101_050, "a read fails at a start, while a recovered shard has two voters"),
    (180_040_000_075, "a backup ends with its shard's first global room"),
    (180_040_000_335, "an audit reads reactions while a lost block is in doubt"),
    (180_032_000_910, "a recovery keeps an earlier attempt of an encrypted message with a key"),
    (180_032_001_175, "the bridge loses its database at a restore, and a carried entry has expired"),
    (180_032_001_897, "the bridge loses its database at a restore, and a sent entry has expired"),
    (
        180_022_010_525,
        "a recovery keeps a user's deletion, which is still running when the lost nodes return",
    ),
    (180_022_013_710, "a user writes in a new copy of a global room that has only some of its members"),
    (180_019_010_065, "the operator repeats a change in the round of a report"),
    (180_022_000_965, "a room's newest entry expires between two signatures of its receipt"),
    (180_020_002_045, "a recovery keeps a new device that the lost replicas never had"),
    (180_022_001_775, "a room is marked as read between two pages of an inbox"),
    (180_022_003_380, "a client erases an entry between the plan and its step"),
    (180_022_004_130, "a promoted directory finishes a split whose new shard the model has written to"),
    (180_022_007_120, "a global room that was created immutable waits for its peers after a promotion"),
    (180_022_011_905, "both histories of a recovery create a room at the same op"),
    (180_022_019_320, "a fault is aimed while the directory and the first shard have no files"),
    (180_022_019_660, "a state transfer finds a block that was written without its padding"),
    (180_022_020_140, "the only old file is that of a deposed primary"),
    (180_022_020_260, "a webhook leaves out a blocker during a split"),
    (180_022_023_165, "an entry of a restored file is corrupted while its replica opens"),
    (180_022_023_670, "a blank block is misdirected"),
    (180_022_028_155, "a split leaves attachment rows, and its new shard is recovered empty"),
    (180_026_001_470, "a timeline loads a mention of release 3 before the room has one of release 4"),
    (180_026_000_010, "a blocked user replies to a message in a timeline"),
    (180_030_001_090, "a repeated deletion erases a moderator's copy of an expired message"),
    (180_026_001_405, "the first entry of an encrypted room omits a member whose role then changes"),
    (180_030_002_225, "a call of the model waits for a dispute of clocks that dead nodes prolong"),
    (180_048_104_000, "the bot has sent a deleted user's message, which expires before a rebuild"),
    (180_048_104_360, "at a distant edge, the bridge's comparisons and searches leave no gap"),
    (180_048_200_095, "an edge lists devices before a new shard has told its release"),
    (180_048_201_110, "an unblock times out after it has reached only the first shard"),
    (180_048_202_030, "the operator loses its session while it repeats a room's deletion"),
    (180_048_302_550, "a mirror becomes stale while a read waits for a corrupt block"),
    (180_048_302_620, "a repeated departure clears the level `mentions`, and its user is added again"),
    (180_048_304_655, "a homeserver loses a redaction of an event that a user had failed to redact"),
    (180_048_304_775, "a session from before a fork writes first, in a view that the lost history had"),
    (180_048_306_150, "a restore of eight shards comes near the end of a long run"),
    (180_048_306_595, "both histories create different rooms of one name at the same op"),
    (180_048_780_505, "a global room is placed on a new shard that still runs release 3"),
    (180_048_781_915, "the comparison after a split overtakes a running deletion"),
    (180_048_816_300, "an older store repeats the version of an upload that is still in flight"),
    (180_048_818_195, "a frame is replayed to a mirror, and again when that has become a member"),
    (180_048_819_160, "a subscription ends while the shard checks its signal"),
    (
        180_048_900_235,
        "a shard refuses a deletion's last erasure, and the first shard then loses the deletion",
    ),
    (180_048_900_545, "a page without replies hides the reaction of a user whose lost block has returned"),
    (180_048_900_765, "a link is repeated after its device has been revoked"),
    (180_048_920_435, "a split's new shard forks before the split, and the cluster is restored"),
    (180_048_907_491, "a copy of a lost ciphertext has the basis of a later ban"),
    (180_048_921_605, "a mirror fetches a lost history after the others' files were kept aside"),
    (180_048_906_635, "a mirror's node does not know of the other mirrors yet"),
    (180_048_909_175, "an edge reads a room's recipients from both shards of a split"),
    (180_048_910_320, "a deletion expects a fork, but the recovery is refused"),
    (180_049_007_990, "a comparison meets the later copy of a repeated block during a deletion"),
    (180_049_011_680, "a deletion that a fork has kept is still running after the comparison"),
    (180_050_005_515, "a comparison finds the note of a later deletion while the earlier one runs"),
    (180_050_010_600, "the lost side of a recovery completes a split that the new directory has cancelled"),
    (180_050_017_537, "an unlinked link's older database maps a sequence that a restore has given out again"),
    (180_051_000_770, "the operator's growth leaves no space for the table of global rooms"),
    (180_051_022_155, "the operator's growth leaves no space for the table of stored bytes"),
    (180_051_042_310, "the bridge's observer reads partial pages at an edge that a shard does not serve"),
    (180_053_001_850, "a primary loses an entry in a power loss, and keeps the next one"),
    (180_053_007_685, "the operator repeats a room's deletion while a file is forwarded from it"),
    (180_053_011_485, "the parts of a commit expire before a device has read them"),
    (180_053_016_055, "a direct room is opened, and its reply is lost until a fork"),
    (180_053_022_505, "a ban and a departure are concurrent before a peer is known to run release 3"),
    (180_053_025_215, "a shard that was restarted empty serves under release 2"),
    (180_054_007_795, "a message with a key is acknowledged before a fork, and read after it"),
    (180_054_016_460, "the lost region completes a split after a promotion has forked its source"),
    (180_055_001_360, "a room is deleted on the lost side, whose log then wraps"),
    (180_055_004_020, "a fork loses the retention that has just passed a subscription"),
];

#[test]
#[ignore = "slow; .ci/nightly runs it"]
fn cluster_seeds_that_once_failed_pass() {
    for &(seed, cause) in CLUSTER_SEEDS {
        assert_eq!(vopr::cluster::run_seed(seed, false).failure, None, "{cause}");
    }
}

/// Each with its workloads and operations.
const MIXED_SEEDS: &[(&str, u64, &str)] = &[
    ("devices+recovery", 180_048_730_147, "a logout takes effect during another device's flush"),
    ("bridge+promotion", 180_048_733_046, "a sole voter boots with a clock that one node disputes"),
    (
        "model+split+promotion",
        180_048_736_151,
        "a paused primary commits after the files of its cancelled shard are deleted",
    ),
    (
        "model+devices+recovery",
        180_048_760_144,
        "a supplier gets its own text back from its backup just after an ask",
    ),
    ("model+devices+recovery", 180_048_760_203, "an old file ends before its new shard has all tables"),
    ("model+bridge+restore", 180_048_762_025, "a database from before a fork is unlinked before its rebuild"),
    ("model+split+recovery", 180_048_847_101, "one op opens a room twice, with a message in between"),
    ("bridge+promotion", 180_048_848_076, "a fork between two rebuilds brings expired entries back"),
    ("model+bridge+restore", 180_048_841_042, "a backup ends between a claim's write and its read"),
    (
        "model+bridge+restore",
        180_048_841_152,
        "a room's owner takes the bot's level back, and grants it again",
    ),
];

#[test]
#[ignore = "slow; .ci/nightly runs it"]
fn seeds_of_named_mixes_that_once_failed_pass() {
    for &(mix, seed, cause) in MIXED_SEEDS {
        let simulation = Simulation::named(&format!("cluster,with={mix}"), seed).unwrap();
        assert_eq!(judge_simulation(&simulation), None, "{cause}");
    }
}

#[test]
#[ignore = "slow; .ci/nightly runs it"]
fn global_seeds_that_once_failed_pass() {
    for (seed, cause) in [
        (180_004_008_381, "a ban ends with a peer's state"),
        (180_008_012_561, "a restored copy gets an erasure from one peer, and then its target from another"),
        (180_048_305_801, "a restore brings back the target of a reaction that the region had dropped"),
    ] {
        assert_eq!(vopr::run::run_seed(&io_sim::Plan::GLOBAL, seed, false).failure, None, "{cause}");
    }
}

#[test]
#[ignore = "slow; .ci/nightly runs it"]
fn matrix_seeds_that_once_failed_pass() {
    for (seed, cause) in [
        (179_900_005_077, "a message expires while its early reaction is retried"),
        (179_910_000_407, "a delayed event reaches a room that an upgrade has replaced"),
        (179_910_002_397, "a delayed event arrives after a restore"),
        (179_910_003_447, "federation delivers an event after its room was linked again"),
        (179_910_003_817, "the bot's delayed event arrives during a new attempt as the ghost"),
        (179_910_003_993, "the bridge crashes just after it has skipped an entry"),
        (180_001_000_891, "a repeat of a delivered event reaches a room that an upgrade has replaced"),
        (180_022_022_977, "an entry of a restored history expires before the bridge returns"),
        (180_033_100_225, "a crash undoes an event's mapping, and a restore loses its entry"),
        (132, "an older database and an older homeserver both lack the removal of a reaction"),
        (180_047_300_042, "a restore undoes the end of a link that is still dropping its rows"),
        (473, "an erased entry has expired before a rebuild could map it"),
        (180_048_607_297, "a rebuild comes between the files of a message, and a later one gets a reaction"),
        (180_048_609_857, "the bot has sent several files for a user who is then deleted"),
        (180_048_700_057, "a restored homeserver fetches an event again after a rebuild"),
        (180_048_700_569, "a database from before a fork returns when a new entry has expired"),
        (180_048_701_232, "three searches fail just as a gap opens"),
        (180_048_702_199, "a restore of the homeserver loses a redaction that a blocked link has carried"),
        (180_048_703_562, "the database is lost just after a delayed event of an expired entry"),
        (180_048_704_315, "each search finds another fetched event, while the last moves into the page"),
        (180_048_704_972, "a reaction that waits is older than all entries at a rebuild"),
        (180_048_705_091, "an older database still holds a message back that has crossed and expired"),
        (180_048_610_457, "a second gap opens at the end of the wait for the first"),
        (180_048_740_230, "a delayed event arrives while a deleted room's events are redacted"),
        (180_048_740_376, "an older database owes a redaction in a room that the bot has left"),
        (180_048_741_885, "an edit arrives while an earlier edit waits for slow mode"),
        (
            180_048_742_447,
            "a deleted user's expired entry is still in flight when the link executes the deletion",
        ),
        (180_048_743_880, "a restore loses the redaction of a message that has not crossed"),
        (180_048_744_096, "a restore puts a message that waits for slow mode back into a gap"),
        (180_048_746_537, "an older database lacks a ghost that has a name and no event"),
        (180_048_747_593, "a restore loses a moderator's redaction of a message's second file"),
        (180_048_756_025, "a reply crosses without its expired parent just before a crash"),
        (180_048_758_111, "a lost database finds two copies of a message in replaced rooms"),
        (180_048_758_315, "a restore loses a redacted message, and keeps its early edit"),
        (180_048_830_049, "the homeserver is restored before an older database has read the list"),
        (180_048_830_969, "a message is erased and expires before the bridge has had its reply"),
        (180_048_831_442, "a user's own redaction is lost after expiry has dropped the mapping"),
        (180_048_842_358, "new entries expire while the bridge looks for its position after a restore"),
        (180_048_842_819, "a search succeeds at a start, between failed ones"),
        (180_048_856_503, "the homeserver loses a reaction's redaction whose command has had no reply"),
        (180_054_005_817, "an unlinked link's older database is rebuilt while a replaced room is unreadable"),
    ] {
        assert_eq!(vopr::run::run_seed(&io_sim::Plan::MATRIX, seed, false).failure, None, "{cause}");
    }
}

#[test]
fn a_bridge_database_from_before_a_fork_leaves_one_copy_of_each_message() {
    for (plan, seed) in [
        ("calm,shards=1,with=bridge+restore", 180_033_200_190),
        ("calm,shards=1,with=bridge+restore,older=bridge", 180_033_300_016),
        ("calm,shards=1,with=bridge+restore,older=bridge", 180_033_300_219),
        ("calm,shards=1,with=bridge+restore,older=bridge", 180_033_300_234),
    ] {
        assert_eq!(judge_simulation(&Simulation::named(plan, seed).unwrap()), None, "seed {seed}");
    }
}

#[test]
fn a_bridge_finds_a_late_event_whose_transaction_its_database_has_lost() {
    let plan = "calm,shards=1,with=bridge+restore,older=bridge";
    assert_eq!(judge_simulation(&Simulation::named(plan, 180_040_100_040).unwrap()), None);
}

#[test]
fn a_redaction_that_a_rebuild_has_seen_and_a_restore_has_lost_still_erases_its_entry() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_045_001_457).unwrap()), None);
}

#[test]
fn a_webhook_may_precede_an_entry_that_a_restore_brings_back_from_retention() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_045_002_135).unwrap()), None);
}

#[test]
fn a_rebuilt_bridge_does_not_repeat_an_expired_message_that_a_restored_homeserver_fetches_again() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_046_001_005).unwrap()), None);
}

#[test]
fn an_edit_is_erased_if_a_restored_homeserver_has_lost_its_redaction_by_a_moderator() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_046_200_217).unwrap()), None);
}

#[test]
fn a_recovery_does_not_fork_a_backup_without_entries() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_046_000_720).unwrap()), None);
}

#[test]
fn a_survivor_that_has_finished_a_key_rotation_can_be_recovered() {
    let recipe = "world plan=swarm,regions=2,shards=2 seed=180014100005 dice=180014100005\n";
    assert_eq!(judge_simulation(&Simulation::parse(recipe).unwrap()), None);
}

#[test]
fn an_edge_that_starts_after_all_first_replicas_were_removed_finds_the_shard() {
    assert_eq!(judge(&Recipe::of(&io_sim::Plan::LONG, 0)), None);
}

#[test]
fn runs_with_a_shared_cache_budget_pass() {
    for seed in 0..8 {
        assert_eq!(judge_simulation(&Simulation::named("caches", seed).unwrap()), None, "seed {seed}");
    }
}

#[test]
fn a_fork_may_bring_back_entries_that_had_expired_when_a_subscription_began() {
    let plan = "cluster,with=model+views+devices+bridge+relays+split+restore+promotion";
    assert_eq!(judge_simulation(&Simulation::named(plan, 180_055_200_370).unwrap()), None);
}

#[test]
fn a_mirror_may_rely_on_a_state_that_corruption_has_just_destroyed() {
    let plan = "cluster,with=model+views+devices+bridge+relays+recovery+remount+switch";
    assert_eq!(judge_simulation(&Simulation::named(plan, 180_055_200_582).unwrap()), None);
}

#[test]
fn a_rebuild_may_redact_the_edit_of_a_removed_message_that_never_had_an_entry() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_048_200_137).unwrap()), None);
}

#[test]
fn a_subscription_skips_no_entries_of_a_room_that_is_created_again() {
    for seed in [180_061_000_753, 180_061_025_212] {
        assert_eq!(judge_simulation(&Simulation::named("swarm", seed).unwrap()), None, "seed {seed}");
    }
}

#[test]
fn an_acknowledged_message_may_push_an_older_page_out_of_a_full_timeline() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_061_002_786).unwrap()), None);
}

#[test]
fn a_primary_elect_may_drop_an_entry_that_an_earlier_view_has_left_out() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_061_011_587).unwrap()), None);
}

#[test]
fn a_room_may_take_the_time_of_an_ignored_message_that_has_expired() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_061_019_269).unwrap()), None);
}

#[test]
fn a_stored_position_is_checked_against_the_forks_that_a_split_has_inherited() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_062_001_735).unwrap()), None);
}

#[test]
fn a_fork_need_not_keep_an_entry_of_a_view_that_its_source_had_yet_to_join() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_061_010_335).unwrap()), None);
}

#[test]
fn the_late_entry_of_an_earlier_bridge_may_follow_the_one_of_the_rebuilt_bridge() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_061_009_685).unwrap()), None);
}

#[test]
fn corruption_may_choose_a_node_without_files_during_a_switch() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_063_000_390).unwrap()), None);
}

#[test]
fn a_standby_node_fetches_a_compacted_directory_in_small_pieces() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_064_000_295).unwrap()), None);
}

#[test]
fn the_operator_may_repeat_the_replaced_first_attempt_of_a_revocation() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_065_000_690).unwrap()), None);
}

#[test]
fn an_older_store_waits_for_a_linked_device_whose_revocation_reached_no_room() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_067_006_291).unwrap()), None);
}

#[test]
fn applications_wait_for_keys_that_an_edge_dates_ahead_of_a_full_table() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_067_019_727).unwrap()), None);
}

#[test]
fn a_new_mirror_of_a_recovered_shard_catches_up_after_a_failed_flush() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_068_000_425).unwrap()), None);
}

#[test]
fn a_run_waits_for_the_delivery_of_a_line_that_a_rate_limit_has_delayed() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_068_003_568).unwrap()), None);
}

#[test]
fn a_client_starts_over_after_it_has_seen_the_first_of_two_promotions() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_068_012_380).unwrap()), None);
}

#[test]
fn the_bridge_erases_an_entry_that_a_new_primary_commits_after_its_database_was_lost() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_068_016_495).unwrap()), None);
}

#[test]
fn a_timeline_counts_live_replies_in_a_thread_from_before_release_3() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_068_016_896).unwrap()), None);
}

#[test]
fn a_shard_is_recovered_from_a_replica_whose_node_has_missed_its_removal() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_068_018_390).unwrap()), None);
}

#[test]
fn an_older_store_replaces_its_key_packages_although_a_later_upload_is_in_flight() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_068_024_560).unwrap()), None);
}

#[test]
fn a_mirror_is_made_from_a_file_whose_last_flush_has_failed() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_069_016_430).unwrap()), None);
}

#[test]
fn a_device_asks_again_for_a_text_that_its_sibling_has_got_after_its_ask() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_069_020_291).unwrap()), None);
}

#[test]
fn a_writer_to_a_room_that_was_created_again_resumes_from_a_position_in_the_lost_one() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_069_022_095).unwrap()), None);
}

#[test]
fn an_unused_shard_gets_no_replay_from_its_second_founding() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_069_027_060).unwrap()), None);
}

#[test]
fn an_erasure_after_a_fork_spares_a_refused_reaction_to_the_lost_message() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_071_003_940).unwrap()), None);
}

#[test]
fn a_replica_remembers_a_lost_write_whose_witnesses_a_view_has_truncated() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_071_010_090).unwrap()), None);
}

#[test]
fn a_later_plan_may_repeat_a_ban_whose_reversal_has_expired() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_071_012_075).unwrap()), None);
}

#[test]
fn a_report_may_be_refused_while_the_operator_repeats_the_deletion_of_its_room() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_071_015_505).unwrap()), None);
}

#[test]
fn a_node_that_boots_during_a_pause_checks_its_clock_before_it_opens_replicas() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_071_029_090).unwrap()), None);
}

#[test]
fn a_reaction_stays_removed_in_a_region_that_has_dropped_the_erasure_of_its_removal() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_073_004_160).unwrap()), None);
}

#[test]
fn the_operator_replays_no_webhook_event_whose_ledger_has_expired_under_release_2() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_073_020_928).unwrap()), None);
}

#[test]
fn a_repeated_demotion_does_not_admit_a_user_who_was_removed_after_the_plan() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_073_028_330).unwrap()), None);
}

#[test]
fn a_lost_block_does_not_outlive_the_lost_deletion_of_its_blocker() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_075_011_560).unwrap()), None);
}

#[test]
fn a_restored_region_may_get_an_erased_reaction_without_the_entry_of_its_erasure() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_075_021_561).unwrap()), None);
}

#[test]
fn a_revocation_is_not_retried_on_an_edge_that_has_yet_to_learn_of_the_upgrade() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_076_006_113).unwrap()), None);
}

#[test]
fn a_jump_of_the_clock_deletes_no_key_package_that_was_just_replaced() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_076_016_931).unwrap()), None);
}

#[test]
fn an_edit_that_waits_for_its_matrix_message_crosses_after_a_rebuild() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_076_021_735).unwrap()), None);
}

#[test]
fn a_second_rebuild_erases_the_entry_of_a_command_that_was_in_flight_during_the_first() {
    assert_eq!(judge_simulation(&Simulation::named("swarm", 180_079_012_710).unwrap()), None);
}
