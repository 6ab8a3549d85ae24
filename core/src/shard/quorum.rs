//! Quorum arithmetic (H16, I08).

/// The number of replicas that each kind of decision needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorums {
    pub replicas: u8,
    /// Durable copies needed to commit an entry.
    pub replication: u8,
    /// Votes needed to start a view.
    pub view_change: u8,
    /// Replicas that must report never having had an entry, to prove that it was not committed.
    pub nack: u8,
}

impl Quorums {
    /// Majority quorums. `None` unless there are 1 to 7 replicas.
    #[must_use]
    pub fn majority(replicas: u8) -> Option<Self> {
        let majority = replicas / 2 + 1;
        Self::flexible(replicas, majority, majority)
    }

    /// Quorums with the given replication quorum and the smallest view-change quorum that is safe
    /// with it. Fewer copies make commits faster but need more votes: with six replicas, three
    /// copies need four votes.
    #[must_use]
    pub fn of(replicas: u8, replication: u8) -> Option<Self> {
        let votes = replicas.checked_sub(replication)? + 1;
        Self::flexible(replicas, replication, votes.max(replicas / 2 + 1))
    }

    /// The number of replicas that may fail while the rest can still change views and commit.
    #[must_use]
    pub fn tolerated(&self) -> u8 {
        self.replicas - self.replication.max(self.view_change)
    }

    /// Quorums as given, or `None` if they are unsafe. A replication quorum must intersect every
    /// view-change quorum, and any two view-change quorums must intersect.
    #[must_use]
    pub fn flexible(replicas: u8, replication: u8, view_change: u8) -> Option<Self> {
        let bounded = (1..=7).contains(&replicas)
            && (1..=replicas).contains(&replication)
            && (1..=replicas).contains(&view_change);
        let safe = || replication + view_change > replicas && 2 * view_change > replicas;
        (bounded && safe()).then(|| Self {
            replicas,
            replication,
            view_change,
            nack: replicas - replication + 1,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tolerated_failures_follow_the_larger_quorum() {
        let of = |replicas, copies| Quorums::of(replicas, copies).unwrap().tolerated();
        assert_eq!([of(1, 1), of(3, 2), of(5, 3), of(5, 2), of(6, 3)], [0, 1, 2, 1, 2]);
    }

    #[test]
    fn h16_unsafe_quorums_are_rejected() {
        let numbers = || (0..=9_u8).chain([127, 128, 255]);
        for n in numbers() {
            for r in numbers() {
                for v in numbers() {
                    let safe = (1..=7).contains(&n)
                        && (1..=n).contains(&r)
                        && (1..=n).contains(&v)
                        && r + v > n
                        && v + v > n;
                    let quorums = Quorums::flexible(n, r, v);
                    assert_eq!(quorums.is_some(), safe, "{n} {r} {v}");
                    // A committed entry is missing on fewer replicas than a nack quorum.
                    assert!(quorums.is_none_or(|quorums| quorums.nack + r > n));
                }
            }
        }
    }

    #[test]
    fn h16_a_replication_quorum_has_the_smallest_view_change_quorum_that_is_safe_with_it() {
        for (replicas, replication, votes) in
            [(4, 2, 3), (4, 3, 3), (6, 3, 4), (6, 4, 4), (5, 2, 4), (7, 3, 5)]
        {
            assert_eq!(Quorums::of(replicas, replication).map(|quorums| quorums.view_change), Some(votes));
            assert_eq!(Quorums::flexible(replicas, replication, votes - 1), None, "one less is not safe");
        }
        for (replicas, replication) in [(0, 0), (3, 0), (3, 4), (8, 5)] {
            assert_eq!(Quorums::of(replicas, replication), None, "{replicas} {replication}");
        }
    }

    #[test]
    fn majorities_tolerate_a_failed_minority() {
        for (replicas, tolerated) in [(1, 0), (2, 0), (3, 1), (4, 1), (5, 2), (6, 2), (7, 3)] {
            let quorums = Quorums::majority(replicas).unwrap();
            assert_eq!(quorums.tolerated(), tolerated);
        }
    }
}
