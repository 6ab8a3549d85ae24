//! `tigerctl region promote`: recovers the directory in the surviving region, whose coordinator then forks every shard.
//!
//! Invariant: nothing changes before every check has passed and the loss is accepted.

use tigerchat_core::directory::commands::region::{Promotion, PromotionStage, ShardOutlook};
use tigerchat_core::types::ShardId;
use tigerchat_node::audit::statement::Action;

use crate::cli::region::Promote;
use crate::ctl::fleet::{Fleet, FleetError, survey_of};
use crate::ctl::recover::{describe, orders};

pub(super) fn run(fleet: &mut Fleet, args: &Promote) -> Result<(), FleetError> {
    let name = args.region.name.as_str();
    super::require_standby(fleet, Some(name))?;
    let survey = survey_of(&fleet.survey());
    let directory = fleet.directory().clone();

    let promotion = Promotion { region: name, is_partial: args.partial, accepts_loss: args.accept_loss };
    match promotion.stage(&directory, &survey)? {
        PromotionStage::New(outlooks) => {
            show(fleet, name, &outlooks);
            promotion.approve(&outlooks)?;
        }
        PromotionStage::Recorded => {}
        PromotionStage::Needless => {
            println!("{name} is the active region already");
            return Ok(());
        }
    }

    // Each look at a node that is gone would wait for its timeout.
    fleet.remotes.retain(|it| promotion.has_node(&directory, &it.name));
    if let Some(node) = promotion.directory_host(&directory, &survey)? {
        orders::recover_directory(fleet, node)?;
    }
    fleet.change(&Action::RegionPromote { region: name.into() })?;
    if args.partial {
        println!("{name} is the active region: `tigerctl region status` shows the shards that are not ready");
        return Ok(());
    }

    super::settle(fleet, &args.region)?;
    for shard in fleet.directory().data_shards() {
        if let Some((op, _)) = fleet.directory().promoted_at(shard.id) {
            println!("shard {} has forked at op {op}", shard.id.0);
        }
    }
    let old = fleet.directory().standby().map_or("", |it| &it.name);
    println!("{name} is the active region. When {old} is back, run `tigerctl region rejoin {old}`");
    Ok(())
}

/// Prints what would be kept.
fn show(fleet: &Fleet, region: &str, outlooks: &[(ShardId, ShardOutlook)]) {
    for &(shard, outlook) in outlooks {
        match outlook {
            ShardOutlook::Running => println!("shard {}: runs in {region} already", shard.0),
            ShardOutlook::Forked { node, op, time } => {
                let source = format!("the mirror on node {}", fleet.directory().nodes[&node].name);
                describe(fleet, shard, &source, op, time);
            }
            ShardOutlook::Unusable(cause) => {
                println!("shard {}: cannot be promoted, because {cause}", shard.0);
            }
        }
    }
    println!(
        "Anything acknowledged after that is lost: messages, and also erasures, bans and revocations. If the other region still runs \
         out of reach, it acknowledges writes until it meets this one, and those are lost too: keep clients away from it."
    );
}
