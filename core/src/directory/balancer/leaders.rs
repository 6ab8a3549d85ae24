//! Which leaders move: those that are misplaced, then by count, then by load.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;

use litemap::LiteMap;

use super::{Action, Balancer, Step, Transfer, title};
use crate::directory::state::{NodeId, ShardEntry};
use crate::order;
use crate::shard::map::DIRECTORY;
use crate::types::ReplicaId;

/// A leader moves for its load only after it has led for this many pauses.
const REST_PAUSES: u32 = 30;
/// Such a move must take a fifth of the busiest node's load off it, and at least this many commands per second.
const GAIN_MIN: u64 = 500;

/// A shard that has a leader or is about to get its first, and the transfers that it could make.
struct Led {
    node: NodeId,
    load: u64,
    is_rested: bool,
    options: Vec<Transfer>,
}

impl Balancer<'_> {
    pub(super) fn move_leaders(&mut self) -> Option<Step> {
        let (mut led, mut misplaced, mut barred) = (Vec::new(), Vec::new(), Vec::new());
        let rest = self.directory.settings.step_pause.saturating_mul(REST_PAUSES);
        for shard in self.directory.shards.values() {
            let Some((node, report)) = self.observed.leader(shard) else {
                // New shards start one after another. Without the later ones, even leaders would seem uneven.
                let starting = |node| Led { node, load: 0, is_rested: false, options: Vec::new() };
                led.extend(self.first_leader(shard).map(starting));
                continue;
            };
            let (options, cause) = self.options(shard);
            misplaced.extend(cause.map(|cause| (options.clone(), cause)));
            if shard.id != DIRECTORY {
                led.push(Led {
                    node,
                    load: report.load.into(),
                    is_rested: report.leads_for >= Some(rest),
                    options,
                });
            }
        }
        order::sort_by_key(&mut led, |shard| shard.load);
        let wanted = choose(&led, &misplaced);
        for options in
            led.iter_mut().map(|it| &mut it.options).chain(misplaced.iter_mut().map(|it| &mut it.0))
        {
            barred.extend(options.extract_if(.., |it| self.observed.barred.contains(&(it.shard, it.to))));
        }
        let allowed = if barred.is_empty() { wanted.clone() } else { choose(&led, &misplaced) };
        if let (Some((transfers, cause)), None) = (&wanted, &allowed) {
            self.waits
                .push(format!("a recent transfer is not repeated yet: {}", self.explain(transfers, cause)));
        }
        allowed.map(|(transfers, cause)| Step {
            reason: self.explain(&transfers, &cause),
            action: Action::Transfer(transfers),
        })
    }

    /// The node that is about to lead a data shard which has not left its first view.
    fn first_leader(&self, shard: &ShardEntry) -> Option<NodeId> {
        let first = shard.replica(ReplicaId(0)).filter(|_| shard.id != DIRECTORY)?;
        let mut reports = shard.replicas.iter().filter_map(|placed| self.observed.replica(shard.id, placed));
        (self.is_wanted(first.node) && reports.all(|report| report.view == 0)).then_some(first.node)
    }

    fn explain(&self, transfers: &[Transfer], cause: &str) -> String {
        let one = |it: &Transfer| {
            format!("{} from node {} to node {}", title(it.shard), self.name(it.from), self.name(it.to))
        };
        format!(
            "transfer the leadership of {}: {cause}",
            transfers.iter().map(one).collect::<Vec<_>>().join(", and of ")
        )
    }

    /// Where a shard's leader can go, and why it has to if it does.
    fn options(&self, shard: &ShardEntry) -> (Vec<Transfer>, Option<&'static str>) {
        let Some((from, leader)) = self.observed.leader(shard).filter(|_| !shard.is_moving()) else {
            return (Vec::new(), None);
        };
        let can_lead =
            |id: &ReplicaId| *id != leader.id && leader.voters.contains(id) && leader.caught_up.contains(id);
        let targets = shard.staying().filter(|placed| can_lead(&placed.id) && self.is_steady(placed.node));
        let transfer = |to, replica| Transfer { shard: shard.id, from, view: leader.view, to, replica };
        let mut options: Vec<Transfer> = targets.map(|placed| transfer(placed.node, placed.id)).collect();
        let zone = &self.directory.settings.preferred_zone;
        let is_preferred = |node: NodeId| !zone.is_empty() && self.directory.nodes[&node].zone == *zone;
        let has_preferred = options.iter().any(|option| is_preferred(option.to));
        if has_preferred || (is_preferred(from) && self.is_wanted(from)) {
            options.retain(|option| is_preferred(option.to));
        }
        let cause = if self.is_wanted(from) {
            (has_preferred && !is_preferred(from)).then_some("its leader is outside the preferred zone")
        } else {
            Some("its node is drained or is being removed")
        };
        (options, cause)
    }
}

/// The number of leaders of a node, and their load.
type Totals = LiteMap<NodeId, (usize, u64)>;

fn choose(led: &[Led], misplaced: &[(Vec<Transfer>, &'static str)]) -> Option<(Vec<Transfer>, String)> {
    let mut totals = Totals::new();
    for shard in led {
        let total = totals.entry(shard.node).or_default();
        *total = (total.0 + 1, total.1 + shard.load);
    }
    let evict = |(options, cause): &(Vec<Transfer>, &str)| {
        let best = options.iter().min_by_key(|option| total_of(&totals, option.to))?;
        Some((alloc::vec![*best], String::from(*cause)))
    };
    misplaced.iter().find_map(evict).or_else(|| by_count(led, &totals)).or_else(|| by_load(led, &totals))
}

fn total_of(totals: &Totals, node: NodeId) -> (usize, u64) {
    totals.get(&node).copied().unwrap_or_default()
}

/// The shortest chain of transfers from a node to one that has at least two leaders fewer. The nodes between keep their
/// counts. A single transfer is not always possible, because two nodes may have no shard in common.
fn by_count(led: &[Led], totals: &Totals) -> Option<(Vec<Transfer>, String)> {
    let mut sources: Vec<(NodeId, usize)> = totals.iter().map(|(node, (count, _))| (*node, *count)).collect();
    order::sort_by_key(&mut sources, |(_, count)| Reverse(*count));
    let mut by_node = LiteMap::<NodeId, Vec<Transfer>>::new();
    led.iter().for_each(|shard| by_node.entry(shard.node).or_default().extend(&shard.options));
    // What a fuller node reaches without success is of no use to a later one either.
    let mut reached = LiteMap::<NodeId, Option<Transfer>>::new();
    for (source, count) in sources {
        let mut queue = VecDeque::from_iter((!reached.contains_key(&source)).then_some(source));
        reached.entry(source).or_default();
        while let Some(node) = queue.pop_front() {
            let mut options = by_node.remove(&node).unwrap_or_default();
            order::sort_by_key(&mut options, |option| total_of(totals, option.to).0);
            for option in options {
                if reached.contains_key(&option.to) {
                    continue;
                }
                reached.insert(option.to, Some(option));
                queue.push_back(option.to);
                let fewer = total_of(totals, option.to).0;
                if fewer + 2 <= count {
                    let mut chain: Vec<Transfer> =
                        core::iter::successors(Some(option), |last| reached[&last.from]).collect();
                    chain.reverse();
                    return Some((chain, format!("one node leads {count} shards, and the other {fewer}")));
                }
            }
        }
    }
    None
}

/// The transfer or exchange that relieves the busiest node most, and leaves the counts as even as they are.
fn by_load(led: &[Led], totals: &Totals) -> Option<(Vec<Transfer>, String)> {
    let (&busiest, &(count, load)) = totals.iter().max_by_key(|(_, (_, load))| *load)?;
    let rested = |node: NodeId| led.iter().filter(move |shard| shard.node == node && shard.is_rested);
    let mut best: Option<(u64, Transfer, Option<Transfer>)> = None;
    for (hot, out) in
        rested(busiest).flat_map(|shard| shard.options.iter().map(move |option| (shard.load, *option)))
    {
        let (other_count, other_load) = total_of(totals, out.to);
        let returns = rested(out.to)
            .filter_map(|shard| Some((shard.load, Some(*shard.options.iter().find(|it| it.to == busiest)?))));
        for (cold, back) in (count > other_count).then_some((0, None)).into_iter().chain(returns) {
            let peak = (load - hot + cold).max(other_load + hot - cold);
            if peak + GAIN_MIN.max(load / 5) <= load && best.is_none_or(|(lowest, ..)| peak < lowest) {
                best = Some((peak, out, back));
            }
        }
    }
    let (peak, out, back) = best?;
    Some((
        core::iter::once(out).chain(back).collect(),
        format!("the load falls from {load} to {peak} commands per second"),
    ))
}
