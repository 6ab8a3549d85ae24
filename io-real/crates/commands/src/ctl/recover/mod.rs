//! `tigerctl recover`: new groups for the shards that have lost their quorum.
//!
//! Invariant: no group changes before the operator has seen what may be lost. The decisions are in
//! [`tigerchat_core::directory::commands::recover`].

mod inquiry;
mod older;
pub(super) mod orders;

use std::collections::BTreeMap;
use std::time::Instant;

use tigerchat_core::directory::Refusal;
use tigerchat_core::directory::commands::Survey;
use tigerchat_core::directory::commands::recover::{LossWatch, PlanError, Situation};
use tigerchat_core::types::{ReplicaId, ShardId};
use tigerchat_node::backup::archive::Archive;
use tigerchat_runtime::error::Failure;

use self::inquiry::FleetInquiry;
pub(super) use self::inquiry::describe;
use super::fleet::{Fleet, FleetError, survey_of};
use super::terminal;
use crate::backup::store;
use crate::cli::recover::Recover;

pub(crate) fn run(fleet: &mut Fleet, args: &Recover, yes: bool) -> Result<(), Failure> {
    fleet.assume(fleet.config.read_directory());
    if args.accept_older {
        return older::accept(fleet, args, yes);
    }

    let local = args
        .from
        .as_deref()
        .map(|from| store::fetch(from, store::Wanted::Of(fleet.config.cluster)))
        .transpose()?;
    let archive = local
        .as_ref()
        .map(|local| Archive::of_cluster(&local.path, &fleet.config, &args.keys))
        .transpose()?;
    archive.iter().filter_map(Archive::directory).for_each(|log| fleet.assume(log.clone()));

    let (lost, survey) = lost_shards(fleet, &shard_ids(&args.shard))?;
    let situation = Situation {
        cluster: fleet.config.cluster,
        log: &fleet.log().clone(),
        survey: &survey,
        lost: &lost,
        empty: &shard_ids(&args.empty),
        reclaim: args.reclaim.as_deref(),
        saved_directory: archive.as_ref().and_then(Archive::directory).map(|log| &**log.directory()),
        next_replica: ReplicaId(fleet.config.next_replica()),
    };

    let mut backups = BTreeMap::new();
    let mut inquiry =
        FleetInquiry { fleet, survey: &survey, archive: archive.as_ref(), backups: &mut backups };
    let plan = situation.plan(&mut inquiry).map_err(|error| match error {
        PlanError::Inquiry(failure) => failure,
        PlanError::Refused(objection) => FleetError::from(Refusal::from(objection)).into(),
    })?;

    warn_of_loss(&survey, plan.shards.iter().any(|group| group.source.is_some()));
    if args.dry_run {
        return Ok(());
    }
    if !yes {
        terminal::confirm("Accept that loss, and give up the old replicas permanently?")?;
    }

    orders::carry_out(fleet, &survey, &plan, backups, *args.timeout)
}

fn shard_ids(numbers: &[u32]) -> Vec<ShardId> {
    numbers.iter().copied().map(ShardId).collect()
}

/// The shards to recover, and the last survey.
fn lost_shards(fleet: &mut Fleet, wanted: &[ShardId]) -> Result<(Vec<ShardId>, Survey), FleetError> {
    let mut watch = LossWatch::new(fleet.directory(), wanted)?;
    let began = Instant::now();
    loop {
        // Silent nodes delay a survey, but the others answer at its start.
        let asked_after = began.elapsed();
        let survey = survey_of(&fleet.survey());
        if let Some(lost) = watch.look(fleet.directory(), &survey, asked_after)? {
            return Ok((lost, survey));
        }
        std::thread::sleep(LossWatch::LOOK_EVERY);
    }
}

fn warn_of_loss(survey: &Survey, has_rooms: bool) {
    if has_rooms {
        println!(
            "Anything acknowledged after that is lost: messages, and also erasures, bans and revocations."
        );
    }
    let silent = survey.nodes.iter().filter(|node| node.replica_id.is_some() && !node.is_up);
    let silent: Vec<&str> = silent.map(|node| node.name.as_str()).collect();
    if !silent.is_empty() {
        println!(
            "No answer from {}. If they can return with their data, start them instead, which loses nothing. If they still \
             run out of reach, or are only paused, stop them first: what they acknowledge is lost too.",
            silent.join(", ")
        );
    }
}
