//! The test bed with OpenMLS, and the random scenarios on it with the model of MLS.

use std::collections::BTreeMap;

use tigerchat_e2ee::Mls;
use tigerchat_e2ee_scenarios::bed::{self, run_seed};
use tigerchat_e2ee_scenarios::{ModelCrypto, Suite};

pub(crate) const ROOM: &str = "team";
pub(crate) const ADA: usize = 0;
pub(crate) const BOB: usize = 1;

pub(crate) struct OpenMls;

impl Suite for OpenMls {
    type Crypto = Mls;
    const PART_BYTES: usize = 2_000;

    fn crypto(&self) -> Mls {
        Mls::default()
    }
}

pub(crate) type Bed<S = OpenMls> = bed::Bed<S>;

/// ada and bob have one device each, and share [`ROOM`].
pub(crate) fn team<S: Suite>(suite: S) -> Bed<S> {
    let mut bed = Bed::new(suite);
    bed.add("ada");
    bed.add("bob");
    bed.create_room(ROOM, &["ada", "bob"]);
    bed
}

#[test]
fn a_device_reads_what_was_sent_while_it_was_stopped() {
    let mut bed = team(OpenMls);
    bed.stop(BOB);
    bed.send(ADA, ROOM, "hello");
    assert!(bed.read(BOB, ROOM).is_empty());

    bed.start(BOB);
    assert_eq!(bed.read(BOB, ROOM), ["hello"]);
}

/// `START` and `SEEDS` choose the seeds, and `TRACE=1` prints each command.
#[test]
fn the_seeds_pass_on_the_test_bed() {
    let variable = |name, default: u64| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let start = variable("START", 1);
    let mut totals = BTreeMap::<&str, u64>::new();
    let mut failed = Vec::new();
    for seed in start..start + variable("SEEDS", 3) {
        match run_seed(ModelCrypto::new(seed), seed, variable("TRACE", 0) == 1) {
            Ok(counts) => counts.into_iter().for_each(|(name, it)| *totals.entry(name).or_default() += it),
            Err(violation) => {
                println!("seed {seed}: {}: {}", violation.checker, violation.what);
                failed.push(seed);
            }
        }
    }

    println!("{totals:#?}");
    assert!(failed.is_empty(), "the seeds {failed:?} have failed");
}
