//! What a mirror does with the frames of its source.

use super::disk::requests_of;
use super::*;
use crate::shard::lineage::HistoryId;
use crate::vsr::mirror::Copies;

const SOURCE: ReplicaId = IDS[0];
const MIRROR: ReplicaId = IDS[1];

fn copies() -> Copies {
    Copies { members: vec![SOURCE], mirrors: vec![MIRROR], ..Copies::default() }
}

/// A mirror that has just started on a new file.
fn new_mirror() -> Stored {
    let mut members = Members::unknown();
    members.is_mirror = true;
    let mut mirror = Stored::started(Superblock::born(config(MIRROR.0), members).zone());
    mirror.one.set_copies(copies());
    mirror
}

fn receive(mirror: &mut Stored, frame: &Frame) {
    mirror.act(|one, effects| one.on_outside_frame((one.config.shard, SOURCE), frame, effects));
}

#[test]
fn a_mirror_appends_nothing_before_the_history_id_of_its_source_is_durable() {
    let id = HistoryId::of(b"a fork");
    let mut source = replica(SOURCE.0);
    source.superblock.change(|it| it.members.history = Some(id));
    execute(&mut source, &requests_of(1));

    let mut mirror = new_mirror();
    receive(&mut mirror, &source.prepare_frame(1, true).unwrap());
    mirror.turn();
    assert_eq!(mirror.one.journal.head, 0);

    mirror.settle();
    assert_eq!(mirror.one.superblock.durable().members.history, Some(id));
    assert_eq!(mirror.one.journal.head, 1);
}

#[test]
fn a_round_of_probes_sets_the_window_to_twice_what_arrives_in_a_round_trip() {
    let mut source = replica(SOURCE.0);
    source.set_copies(copies());
    let mut mirror = new_mirror();

    let (_, probe) = frames_of(|effects| mirror.one.probe_sources(effects)).remove(0);
    let (_, answer) =
        frames_of(|effects| source.on_outside_frame((ShardId(1), MIRROR), &probe, effects)).remove(0);
    wait(&mut mirror.one, ms(100));
    receive(&mut mirror, &answer);

    wait(&mut mirror.one, ms(100));
    mirror.one.mirror.as_mut().unwrap().on_block(SOURCE, 6 << 20, mirror.one.now.mono);
    mirror.act(One::probe_sources);
    assert_eq!(mirror.one.mirror.as_ref().unwrap().window(), 6 << 20);
}
