//! The most even choice of leaders, which is an optimal semi-matching of shards to nodes.

use std::collections::{BTreeMap, VecDeque};

use tigerchat_core::directory::NodeId;

/// One of each shard's candidates. No other choice has a lower highest count on a node, or a higher lowest count.
pub(super) fn most_even(candidates: &[Vec<NodeId>]) -> Vec<NodeId> {
    let mut leaders = Vec::new();
    for new in 0..candidates.len() {
        let reached_by = reachable(candidates, &leaders);
        let load = |node: &NodeId| leaders.iter().filter(|it| *it == node).count();
        let mut node = reached_by.keys().copied().min_by_key(load).expect("a shard has candidates");

        // Each leader on the path moves one step, so only the node at its end gains one.
        while reached_by[&node] != new {
            node = std::mem::replace(&mut leaders[reached_by[&node]], node);
        }
        leaders.push(node);
    }
    leaders
}

/// The nodes that can take the next shard's load through a chain of moves, each with the shard that would move to it.
fn reachable(candidates: &[Vec<NodeId>], leaders: &[NodeId]) -> BTreeMap<NodeId, usize> {
    let mut reached_by = BTreeMap::new();
    let mut movable = VecDeque::from([leaders.len()]);
    while let Some(shard) = movable.pop_front() {
        for node in &candidates[shard] {
            reached_by.entry(*node).or_insert_with(|| {
                movable.extend((0..leaders.len()).filter(|other| leaders[*other] == *node));
                shard
            });
        }
    }
    reached_by
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_leaders_move_for_a_shard_without_a_choice() {
        let [a, b, c] = [0, 1, 2].map(NodeId);
        assert_eq!(most_even(&[vec![a, b], vec![b, c], vec![a]]), [b, c, a]);
    }
}
