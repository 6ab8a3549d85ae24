//! The loss of the active region, and the promotion of the standby.

use std::time::Duration;

use tigerchat_core::directory::commands::Survey;
use tigerchat_core::directory::commands::region::{
    Promotion, PromotionStage, plan_directory_fork, require_standby,
};
use tigerchat_core::directory::{Directory, RegionRequest};

use super::regions::Region;
use crate::faults::mix::Operation;
use crate::observe::record::{Fault, Record};
use crate::operator::console::Console;
use crate::run::forks::new_fork_id;
use crate::run::operations::LOOK;
use crate::workload::notices::Notice;
use crate::workload::restrictions::Moderation;
use crate::world::World;
use crate::world::random::{Ppm, Random};

/// The longest time for which the old region commits alone before the promotion, and that mirrors get to catch up.
const APART_MAX: Duration = Duration::from_millis(1_500);
/// The chance that the old region stops. Otherwise it serves its clients until it meets the promoted region.
const STOPS: Ppm = 600_000;
/// The chance that the promoted region is lost too, in a run that allows it.
const RECLAIMED: Ppm = 300_000;
/// The chance that the operator gives `--partial` once a majority of the standby's nodes answers.
const PARTIAL: Ppm = 250_000;
/// The time that an operator takes to repeat a command whose node has failed.
const REPEATED_AFTER: Duration = Duration::from_secs(2);

/// The checks of `tigerctl region promote`. It changes something only if they pass.
pub(super) fn check_promotion(
    promotion: Promotion<'_>,
    directory: &Directory,
    survey: &Survey,
) -> Result<(), String> {
    let stage =
        require_standby(directory, Some(promotion.region)).and_then(|()| promotion.stage(directory, survey));
    match stage.map_err(|refusal| refusal.to_string())? {
        PromotionStage::New(outlooks) => {
            promotion.approve(&outlooks).map_err(|refusal| format!("{refusal}: {outlooks:?}"))
        }
        PromotionStage::Recorded => Ok(()),
        PromotionStage::Needless => Err("it is the active region already".into()),
    }
}

impl World<'_> {
    pub(crate) fn run_promotion(&mut self, random: &mut Random) -> Option<()> {
        self.await_redundancy().then_some(())?;
        let nodes = self.active_nodes();
        let moderation = Moderation::begin(&mut Console::new(self, &nodes));
        self.await_regions()?;
        self.try_early_promotions(self.active_region().other(), random);

        let mix = self.cluster.setup.mix.clone();
        let mut split = None;
        match random.below(8) {
            0..=2 if mix.does(Operation::Split) => split = self.split_partly(random),
            3..=5 if mix.does(Operation::Switch) => self.hand_over_all()?,
            6 | 7 => {
                self.fall_behind(random);
                self.watch_mirrors(random.duration(&(Duration::ZERO..=APART_MAX)));
            }
            _ => {}
        }

        self.promote_and_rejoin(moderation, random)?;
        if self.is_running(Operation::Switch) {
            self.end_operation(Operation::Switch, None);
        }
        split.map_or(Some(()), |split| self.finish_split(split))
    }

    /// Switches, and returns right after the last handover, before the old members have fetched anything.
    fn hand_over_all(&mut self) -> Option<()> {
        let new = self.active_region().other();
        let is_under_way = |world: &Self| {
            let directory = &world.cluster.seen.directory;
            world.active_region() != new || directory.data_shards().any(|it| directory.is_displaced(it))
        };

        self.announce(Notice::Begun(Operation::Switch));
        let timer = self.begin_step();
        while is_under_way(self) {
            let obstacle = self.submit(&new.request(RegionRequest::Switch)).err();
            self.check_step(&timer, obstacle.as_deref().unwrap_or("the handovers")).then_some(())?;
            self.run_while(self.now.after(LOOK), is_under_way);
        }
        Some(())
    }

    /// The active region is first cut off, so that it commits what the mirrors lack.
    fn promote_and_rejoin(&mut self, mut moderation: Option<Moderation>, random: &mut Random) -> Option<()> {
        let old = self.active_region();
        let new = old.other();
        self.announce(Notice::Begun(Operation::Promotion));
        self.cut_off(old);
        if let Some(moderation) = &mut moderation {
            let nodes = self.nodes_in(old);
            moderation.restrict(&mut Console::new(self, &nodes));
        }
        self.watch_mirrors(random.duration(&(Duration::ZERO..=APART_MAX)));
        if random.chance(STOPS) {
            self.hold_down(&self.machines_in(old));
        }

        self.promote_region(new, random)?;
        self.try_commands_while_apart(old);
        let nodes = self.nodes_in(new);
        Console::new(self, &nodes).reconcile_once();
        self.reunite(&self.machines_in(old), &self.machines_in(new));

        if random.chance(RECLAIMED) && self.may_reclaim(old) {
            // The old region continues with its own restrictions.
            moderation = None;
            self.reclaim(old, random)?;
        }

        if self.stopped {
            return None;
        }

        self.try_commands_on_return(self.active_region().other(), random);
        self.rejoin_region(moderation, random)?;
        self.await_redundancy().then_some(())?;
        if self.is_running(Operation::Recovery) {
            self.end_operation(Operation::Recovery, None);
        }
        self.end_operation(Operation::Promotion, None);
        Some(())
    }

    fn cut_off(&mut self, region: Region) {
        self.record(Record::Fault { fault: Fault::LostRegion, what: region.name().into() });
        self.separate(&self.machines_in(region), &self.machines_in(region.other()));
        self.cluster.seen.separated_at = Some(self.now);
    }

    /// Takes the steps of `tigerctl region promote`.
    fn promote_region(&mut self, region: Region, random: &mut Random) -> Option<()> {
        let request = region.request(RegionRequest::Promote(new_fork_id(random)));
        let is_hasty = random.chance(PARTIAL);
        let mut next_command = self.now;
        self.retry_step(|world| {
            if world.now >= next_command {
                world.begin_promotion(region, is_hasty, random)?;
                next_command = world.now.after(REPEATED_AFTER);
            }

            // An order to a node that has failed since may yet replace the directory that has the promotion.
            world.submit(&request)?;
            world.check_regions()
        })
    }

    /// Makes the command's checks, and orders a new group for the directory unless the region has it.
    fn begin_promotion(&mut self, region: Region, is_hasty: bool, random: &mut Random) -> Result<(), String> {
        let nodes = self.nodes_in(region);
        let agents = nodes.iter().filter_map(|it| self.agent(*it));
        let log = agents.max_by_key(|it| it.directory().position()).ok_or("no node answers")?.log().clone();
        let directory = log.directory().clone();
        let survey = self.ask_listed_nodes(&directory, &nodes);
        let observed = survey.observed(&directory);

        let is_partial = is_hasty && 2 * observed.nodes.len() > nodes.len();
        let promotion = Promotion { region: region.name(), is_partial, accepts_loss: true };
        check_promotion(promotion, &directory, &survey)?;

        if let Some(host) = promotion.directory_host(&directory, &survey).map_err(|it| it.to_string())? {
            let now_s = self.operator_time().as_secs();
            let recovery = plan_directory_fork(&directory, &observed, host, new_fork_id(random), now_s);
            self.order_directory(&recovery.map_err(|it| it.to_string())?, log);
        }
        Ok(())
    }

    /// A reclaim brings back what the promotion has lost, which only the residents' checkers follow.
    fn may_reclaim(&self, old: Region) -> bool {
        let nodes = self.nodes_in(old);
        let directory = &self.cluster.seen.directory;
        self.cluster.setup.mix.workloads.is_empty()
            && self.drawn.damage.is_none()
            && !self.stopped
            && directory.open_split().is_none()
            && directory.data_shards().all(|it| {
                self.shard_files_on(&nodes, it.id).iter().any(|file| self.assess_file(*file).is_some())
            })
    }

    /// The promoted region is lost before the rejoin, and the operator recovers the old one from its files.
    fn reclaim(&mut self, old: Region, random: &mut Random) -> Option<()> {
        self.announce(Notice::Begun(Operation::Recovery));
        self.cut_off(old.other());
        self.hold_down(&self.machines_in(old.other()));

        let mut rescue = self.begin_rescue(self.nodes_in(old));
        self.recover_shards(&mut rescue, random)?;
        self.retry_step(|world| world.check_regions())?;
        self.reunite(&self.machines_in(old.other()), &self.machines_in(old));
        Some(())
    }
}
