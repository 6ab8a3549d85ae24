//! Membership with real processes: lost, reformatted and outdated data files are refused or replaced by
//! `replace-replica`, while the shard keeps serving a publisher (H23).

use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use crate::support::port::free_port;
use crate::support::process::{Process, tigerchat, wait_until};
use crate::support::shard::Shard;
use serde_json::{Value, json};

/// Publishes the next message.
fn publish(shard: &mut Shard) {
    let number = shard.published + 1;
    shard.publish(&json!(number));
}

#[test]
fn h23_a_deleted_data_file_is_replaced_by_another_replica_while_the_shard_serves() {
    let mut shard = Shard::start("members");
    shard.open_room();
    (0..20).for_each(|_| publish(&mut shard));
    let lost = shard.roles().iter().find(|(_, role)| role == "voter").expect("a backup").0;
    shard.replicas[lost] = None;
    std::fs::remove_file(shard.file(lost)).unwrap();
    (0..20).for_each(|_| publish(&mut shard));

    let used = shard.operate("standby", &["--replica", "2", "--address", "127.0.0.1:9"]).unwrap_err();
    assert!(used.contains("16006"), "{used}");
    let (new, at) = shard.join();
    let options = ["--lost", &lost.to_string(), "--replica", &new.to_string(), "--address", &at.to_string()];
    let done = shard.operate("replace-replica", &options).unwrap();
    assert!(done.contains("members 1"), "{done}");
    wait_until("the new replica votes", || {
        publish(&mut shard);
        shard.roles().iter().any(|(id, role)| *id == new && ["voter", "primary"].contains(&role.as_str()))
    });
    assert!(shard.roles().iter().all(|(id, _)| *id != lost));

    // The new replica votes now: another one may fail, and the membership survives a full restart.
    let primary = shard.roles().iter().find(|(_, role)| role == "primary").expect("a primary").0;
    shard.replicas[primary] = None;
    (0..20).for_each(|_| publish(&mut shard));
    let peers = shard.peers();
    shard.replicas[new] = None;
    let listen = ["--listen", &at.to_string()];
    shard.replicas[new] = Some(shard.run(new, &listen));
    shard.replicas[primary] = Some(shard.run(primary, &["--peers", &peers]));
    (0..20).for_each(|_| publish(&mut shard));
    // A local read on any replica may lag a little.
    let last = json!({"id": 1, "history": {"room": "general", "limit": 1, "consistency": "linearizable"}});
    let mut head = Value::Null;
    wait_until("history is read", || {
        head = shard.rpc(&last).unwrap_or_default()["history"]["head"].clone();
        head != Value::Null
    });
    assert_eq!(head, json!(shard.published.to_string()));

    restored_with_other_members(&mut shard, lost);
}

#[test]
fn h23_a_new_shard_is_shown_without_a_primary_until_all_its_replicas_run() {
    let mut shard = Shard::formatted("unborn");
    [0, 1].into_iter().for_each(|replica| shard.begin(replica));
    let waits = "no primary yet: a new shard bootstraps when all its replicas run, and waits for 2\n";
    wait_until("the two have heard of each other", || {
        shard.operate("members", &[]).is_ok_and(|shown| shown.ends_with(waits))
    });
    assert!(shard.roles().iter().all(|(_, role)| role == "voter"), "{:?}", shard.roles());
    shard.begin(2);
    wait_until("somebody leads", || shard.roles().iter().any(|(_, role)| role == "primary"));
    assert!(!shard.operate("members", &[]).unwrap().contains("no primary"));
}

#[test]
fn members_are_listed_with_their_addresses_and_no_primary_without_a_quorum() {
    let mut shard = Shard::formatted("shown");
    // Null while no replica answers.
    let shown = |shard: &Shard| -> Value {
        let printed = shard.operate("members", &["--json"]).unwrap_or_default();
        serde_json::from_str(&printed).unwrap_or_default()
    };
    shard.begin(0);
    shard.begin(1);
    wait_until("the two have heard of each other", || shown(&shard)["waits_for"] == json!([2]));
    shard.begin(2);
    let mut healthy = Value::Null;
    wait_until("somebody leads", || {
        healthy = shown(&shard);
        healthy["primary"] != Value::Null
    });
    let leads = healthy["primary"].as_u64().unwrap();
    assert_eq!((&healthy["waits_for"], &healthy["quorum"]), (&Value::Null, &json!(true)), "{healthy}");
    let text = shard.operate("members", &[]).unwrap();
    for (id, address) in (0..).zip(shard.peers().split(',')) {
        let row = &healthy["replicas"][id];
        let role = if id as u64 == leads { "primary" } else { "voter" };
        assert_eq!(
            (&row["replica"], &row["role"], &row["address"]),
            (&json!(id), &json!(role), &json!(address)),
            "{healthy}"
        );
        assert!(
            text.lines().any(|line| line.starts_with(&format!("replica {id} ")) && line.ends_with(address)),
            "{text}"
        );
    }

    // The former primary keeps running without a quorum.
    (0..3).filter(|id| *id as u64 != leads).for_each(|id| shard.replicas[id] = None);
    let mut alone = Value::Null;
    wait_until("the others are missed", || {
        alone = shown(&shard);
        alone["quorum"] == json!(false)
    });
    assert_eq!(alone["primary"], Value::Null, "{alone}");
    assert!(shard.roles().iter().all(|(_, role)| role == "voter"), "{:?}", shard.roles());
    let text = shard.operate("members", &[]).unwrap();
    assert!(text.contains("no quorum: 1 of 3 voters are reachable, and 2 are needed"), "{text}");
}

/// The mistake that `replace-replica` prevents: the old id on a new file.
#[test]
fn h23_a_reformatted_data_file_is_refused_while_the_shard_serves() {
    let mut shard = Shard::start("reformatted");
    shard.open_room();
    (0..5).for_each(|_| publish(&mut shard));
    let lost = shard.roles().iter().find(|(_, role)| role == "voter").expect("a backup").0;
    shard.replicas[lost] = None;
    std::fs::remove_file(shard.file(lost)).unwrap();
    shard.format(lost, &[]);
    let (file, peers) = (shard.file(lost), shard.peers());
    assert_refused(&mut shard, &file, &peers, "17011 formatted_anew");
}

/// A backup replica's file is overwritten in place with an earlier state, as a volume snapshot would do.
#[test]
fn h23_an_older_state_of_a_data_file_in_its_place_is_refused_while_the_shard_serves() {
    let mut shard = Shard::start("older");
    shard.open_room();
    (0..5).for_each(|_| publish(&mut shard));
    let backup = shard.roles().iter().find(|(_, role)| role == "voter").expect("a backup").0;
    let (file, peers, earlier) = (shard.file(backup), shard.peers(), shard.folder.join("earlier"));
    shard.replicas[backup] = None;
    std::fs::copy(&file, &earlier).unwrap();

    // Make this replica necessary for a quorum, so that its peer learns of each start.
    let other = (0..3).find(|id| *id != backup).expect("of three");
    shard.replicas[other] = None;

    // The earlier file catches up with one start, and then passes if the restarted `other` answers first.
    for _ in 0..2 {
        shard.begin(backup);
        (0..5).for_each(|_| publish(&mut shard));
        shard.replicas[backup] = None;
    }

    shard.begin(other);
    std::fs::copy(&earlier, &file).unwrap();
    assert_refused(&mut shard, &file, &peers, "17013 file_older");
}

/// A backup replica's file is replaced by an earlier copy, as a backup tool or `cp` would do.
#[test]
fn h23_a_copy_of_a_data_file_is_refused_until_moved_confirms_it() {
    let mut shard = Shard::start("copies");
    shard.open_room();
    (0..5).for_each(|_| publish(&mut shard));
    let backup = shard.roles().iter().find(|(_, role)| role == "voter").expect("a backup").0;
    let (file, peers) = (shard.file(backup), shard.peers());
    let [earlier, own] = ["earlier", "own"].map(|name| shard.folder.join(name));
    shard.replicas[backup] = None;
    std::fs::copy(&file, &earlier).unwrap();
    shard.begin(backup);
    (0..5).for_each(|_| publish(&mut shard));
    shard.replicas[backup] = None;
    std::fs::rename(&file, &own).unwrap();
    std::fs::copy(&earlier, &file).unwrap();
    assert_refused(&mut shard, &file, &peers, "17012 file_copied");

    // Move its current file, which has lost nothing.
    std::fs::copy(&own, &file).unwrap();
    let moved = |options: &[&str]| {
        let output = tigerchat().arg("moved").arg(&file).args(options).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.success(), text)
    };
    let (done, text) = moved(&[]);
    assert!(!done && text.contains("expected --stopped-before-copying"), "{text}");
    let (done, text) = moved(&["--stopped-before-copying"]);
    assert!(done && text.contains("now the replica's data file"), "{text}");
    let (done, text) = moved(&[]);
    assert!(done && text.contains("nothing to do"), "{text}");
    shard.begin(backup);
    let other = (0..3).find(|id| *id != backup).unwrap();
    shard.replicas[other] = None;
    // This replica is necessary for a quorum.
    (0..5).for_each(|_| publish(&mut shard));
}

/// Starts a replica on an unusable file. It must exit with `error` while the shard keeps serving.
fn assert_refused(shard: &mut Shard, file: &Path, peers: &str, error: &str) {
    let mut start = tigerchat();
    start.arg("start").arg(file).args(["--peers", peers]);
    let mut reformatted = Process(start.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    wait_until("the file is refused", || {
        publish(shard);
        reformatted.0.try_wait().unwrap().is_some()
    });
    assert!(!reformatted.0.wait().unwrap().success());
    let mut text = String::new();
    reformatted.0.stderr.take().unwrap().read_to_string(&mut text).unwrap();
    assert!(text.contains(error) && text.contains("replace-replica"), "{text}");
    (0..5).for_each(|_| publish(shard));
}

/// After a membership change, a backup restores into a cluster of exactly the new members.
fn restored_with_other_members(shard: &mut Shard, lost: usize) {
    let members: Vec<usize> = shard.roles().into_iter().map(|(id, _)| id).collect();
    assert_eq!(members.len(), 3, "{members:?}");
    let backups: Vec<PathBuf> = members
        .iter()
        .map(|id| {
            let out = shard.folder.join(format!("backup-{id}"));
            let made =
                tigerchat().args(["backup", "--file"]).arg(shard.file(*id)).arg("--out").arg(&out).output();
            assert!(made.as_ref().unwrap().status.success(), "{made:?}");
            out
        })
        .collect();
    // Acknowledged messages are on two of three disks, so take the newest backup.
    let head = |backup: &PathBuf| {
        let about = std::fs::read_to_string(backup.join("backup.json")).unwrap();
        serde_json::from_str::<Value>(&about).unwrap()["head"].as_u64().unwrap()
    };
    let backup = backups.iter().max_by_key(|backup| head(backup)).unwrap().clone();
    shard.edge = None;
    shard.replicas.iter_mut().for_each(|replica| *replica = None);
    let restore = |cluster: &str, replica: usize, out: &PathBuf| {
        let words =
            ["restore", "--unverified", "--cluster", cluster, "--replica", &replica.to_string(), "--from"];
        tigerchat().args(words).arg(&backup).arg("--out").arg(out).output().unwrap()
    };
    let refused = restore("new", lost, &shard.folder.join("none"));
    let error = String::from_utf8(refused.stderr).unwrap();
    assert!(error.contains("expected the id of a member"), "{error}");

    // Use new addresses: those among the members belong to the old cluster.
    let places: Vec<(usize, SocketAddr)> = members.iter().map(|id| (*id, free_port())).collect();
    let peers = places.iter().map(|(id, at)| format!("{id}={at}")).collect::<Vec<_>>().join(",");
    let mut cluster = "new".to_string();
    for id in &members {
        let out = shard.folder.join(format!("restored-{id}"));
        let made = restore(&cluster, *id, &out);
        let text = String::from_utf8(made.stdout).unwrap();
        assert!(made.status.success() && text.contains(&format!("replica {id} of 3")), "{text}");
        cluster = text.split("cluster ").nth(1).and_then(|rest| rest.get(..32)).unwrap().to_string();
    }
    let folder = shard.folder.clone();
    let start = |id: &usize| {
        let mut start = tigerchat();
        start.arg("start").arg(folder.join(format!("restored-{id}"))).args(["--peers", &peers]);
        Some(Process(start.stdout(Stdio::null()).spawn().unwrap()))
    };
    let started: Vec<_> = members.iter().map(start).collect();
    shard.replicas = started;
    shard.start_edge_of(&cluster, &peers);
    let text = shard.published.to_string();
    wait_until("the new cluster serves", || {
        let reply = shard.rpc(&json!({"id": 1, "history": {"room": "general", "limit": 200}}));
        reply.is_some_and(|reply| reply["history"]["head"] == json!(text))
    });
    // Stop the replica that joined later first. It must be dialed again, and count while another one is down.
    for away in [2, 0, 1] {
        shard.replicas[away] = None;
        (0..5).for_each(|_| publish(shard));
        shard.replicas[away] = start(&members[away]);
        (0..5).for_each(|_| publish(shard));
    }

    // Restored a second time, it would lack what it has acknowledged since.
    let again = shard.folder.join(format!("restored-{}", members[1]));
    shard.replicas[1] = None;
    std::fs::remove_file(&again).unwrap();
    assert!(restore(&cluster, members[1], &again).status.success());
    assert_refused(shard, &again, &peers, "17011 formatted_anew");
}
