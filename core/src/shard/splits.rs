//! The splits that have moved buckets to new shards.
//!
//! Invariant: a shard's buckets of a tenant only shrink, and a new shard's number is above all others. So the number of the
//! last split that has touched a shard says how current anyone's knowledge of its buckets is.

use alloc::vec::Vec;
use core::fmt;

use super::map::{BUCKETS, range_of};
use crate::types::{ShardId, TenantId};

/// The most separate ranges that one shard has of a tenant. Their text must fit in a room's title.
pub(crate) const RANGES_MAX: usize = 23;

/// A set of buckets, as the first and the last of each range, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Buckets(pub(crate) Vec<(u16, u16)>);

impl Buckets {
    /// Reads what [`fmt::Display`] has written.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut ranges = Vec::new();
        for range in text.split_terminator(',') {
            let (first, last) = range.split_once('-')?;
            ranges.push((first.parse().ok()?, last.parse().ok()?));
        }
        Some(Self(ranges))
    }

    #[must_use]
    pub fn ranges(&self) -> &[(u16, u16)] {
        &self.0
    }

    #[must_use]
    pub fn contains(&self, bucket: u16) -> bool {
        self.0.iter().any(|(first, last)| (*first..=*last).contains(&bucket))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u16> {
        self.0.iter().flat_map(|(first, last)| *first..=*last)
    }

    /// Removes those from `low` to `high`, and returns them.
    pub(crate) fn take(&mut self, (low, high): (u16, u16)) -> Self {
        let mut taken = Vec::new();
        for (first, last) in core::mem::take(&mut self.0) {
            if first < low {
                self.0.push((first, last.min(low - 1)));
            }
            if first.max(low) <= last.min(high) {
                taken.push((first.max(low), last.min(high)));
            }
            if high < last {
                self.0.push((first.max(high + 1), last));
            }
        }
        Self(taken)
    }
}

impl fmt::Display for Buckets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .enumerate()
            .try_for_each(|(at, (first, last))| write!(f, "{}{first}-{last}", if at > 0 { "," } else { "" }))
    }
}

/// The move of some of a tenant's buckets from one shard to a new one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Split {
    pub tenant: TenantId,
    pub from: ShardId,
    pub to: ShardId,
    /// The source's buckets between these two move.
    pub span: (u16, u16),
    /// The op of the fence, which is the last that both logs have. Zero until it is known. A restore lowers it to the op of
    /// any later fork of either side.
    pub op: u64,
    /// The number of the source's forks before it.
    pub(crate) forks: u32,
}

/// The splits whose new shards serve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Splits {
    /// In the order of their new shards.
    pub(crate) all: Vec<Split>,
    /// Of the tenants that have any, the first bucket of each range with its shard, in order.
    pub(crate) starts: Vec<((TenantId, u16), ShardId)>,
}

impl Splits {
    pub(crate) fn is_valid(&self) -> bool {
        self.all.iter().all(|it| it.from < it.to) && self.starts.is_sorted_by(|a, b| a.0 < b.0)
    }

    fn starts_of(&self, tenant: TenantId) -> &[((TenantId, u16), ShardId)] {
        let later = &self.starts[self.starts.partition_point(|it| it.0.0 < tenant)..];
        &later[..later.partition_point(|it| it.0.0 == tenant)]
    }

    pub(crate) fn has(&self, tenant: TenantId) -> bool {
        !self.starts.is_empty() && !self.starts_of(tenant).is_empty()
    }

    /// The shard of a bucket, if its tenant has been split.
    pub(crate) fn shard_of(&self, tenant: TenantId, bucket: u16) -> Option<ShardId> {
        let starts = self.starts_of(tenant);
        starts[..starts.partition_point(|it| it.0.1 <= bucket)].last().map(|it| it.1)
    }

    /// The buckets of a shard. Until its first split, a tenant's `shards` have equal ranges.
    pub(crate) fn buckets(&self, (tenant, shards): (TenantId, &[ShardId]), shard: ShardId) -> Buckets {
        let (starts, mut ranges) = (self.starts_of(tenant), Vec::new());
        if let Some(at) = shards.iter().position(|it| *it == shard).filter(|_| starts.is_empty()) {
            let range = range_of(at, shards.len());
            ranges.push((range.start, range.end - 1));
        }
        for (at, ((_, first), _)) in starts.iter().enumerate().filter(|(_, it)| it.1 == shard) {
            ranges.push((*first, starts.get(at + 1).map_or(BUCKETS, |next| next.0.1) - 1));
        }
        Buckets(ranges)
    }

    /// Records a split, and changes its tenant's shards. A source that keeps nothing gives its place to the new shard.
    pub(crate) fn add(&mut self, split: Split, shards: &mut Vec<ShardId>) {
        let (tenant, mut owned) = (split.tenant, Vec::new());
        for &shard in &*shards {
            let mut buckets = self.buckets((tenant, shards), shard);
            if shard == split.from {
                owned.push((split.to, buckets.take(split.span)));
            }
            owned.push((shard, buckets));
        }
        self.starts.retain(|it| it.0.0 != tenant);
        for (shard, buckets) in &owned {
            for &(first, _) in &buckets.0 {
                self.starts.insert(
                    self.starts.partition_point(|it| it.0 < (tenant, first)),
                    ((tenant, first), *shard),
                );
            }
        }
        match shards
            .iter_mut()
            .find(|it| **it == split.from && owned.iter().any(|(_, left)| left.0.is_empty()))
        {
            Some(place) => *place = split.to,
            None => shards.push(split.to),
        }
        self.all.push(split);
    }

    /// The split that has created a shard.
    pub(crate) fn origin(&self, shard: ShardId) -> Option<&Split> {
        self.all.get(self.all.partition_point(|it| it.to < shard)).filter(|it| it.to == shard)
    }

    /// The splits that have led to a shard, newest first.
    pub(crate) fn ancestry(&self, shard: ShardId) -> impl Iterator<Item = &Split> {
        core::iter::successors(self.origin(shard), |it| self.origin(it.from))
    }

    /// What `find` gives for a shard, or else for the nearest shard from which it has inherited rooms of this tenant.
    pub(crate) fn inherited<T>(
        &self,
        tenant: TenantId,
        shard: ShardId,
        find: impl Fn(ShardId) -> Option<T>,
    ) -> Option<T> {
        find(shard)
            .or_else(|| self.ancestry(shard).filter(|it| it.tenant == tenant).find_map(|it| find(it.from)))
    }

    /// The new shard's number in the last split that has changed a shard's buckets of a tenant, or zero.
    pub(crate) fn last(&self, tenant: TenantId, shard: ShardId) -> u32 {
        self.all
            .iter()
            .rfind(|it| it.tenant == tenant && (it.from == shard || it.to == shard))
            .map_or(0, |it| it.to.0)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_new_shard_inherits_the_cursor_of_its_source_only_for_its_own_tenant() {
        let tenant = TenantId(7);
        let split = Split { tenant, from: ShardId(1), to: ShardId(2), span: (0, 9), op: 50, forks: 0 };
        let mut splits = Splits::default();
        splits.add(split, &mut alloc::vec![split.from]);

        let op_in_cursor = |shard| (shard == split.from).then_some(40);
        assert_eq!(splits.inherited(tenant, split.to, op_in_cursor), Some(40));
        assert_eq!(splits.inherited(TenantId(8), split.to, op_in_cursor), None);
    }

    proptest! {
        #[test]
        fn splits_equal_a_table_of_all_buckets(count in 1..5_usize, steps in prop::collection::vec((0..BUCKETS, 0..BUCKETS, 0..BUCKETS), 1..12)) {
            let (tenant, mut splits) = (TenantId(7), Splits::default());
            let mut shards = Vec::from_iter((1..=count as u32).map(ShardId));
            let mut table = Vec::from_iter((0..count).flat_map(|at| range_of(at, count).map(move |_| ShardId(at as u32 + 1))));
            for (to, (bucket, below, above)) in (10..).map(ShardId).zip(steps) {
                let (from, span) = (table[usize::from(bucket)], (bucket.saturating_sub(below), (bucket + above).min(BUCKETS - 1)));
                splits.add(Split { tenant, from, to, span, ..Split::default() }, &mut shards);
                table[span.0.into()..=span.1.into()].iter_mut().filter(|it| **it == from).for_each(|it| *it = to);
            }
            prop_assert!((0..).zip(&table).all(|(bucket, shard)| splits.shard_of(tenant, bucket) == Some(*shard) && shards.contains(shard)));
            for &shard in &shards {
                let buckets = splits.buckets((tenant, &shards), shard);
                prop_assert!(table.contains(&shard) && buckets.iter().eq((0..BUCKETS).filter(|it| table[usize::from(*it)] == shard)));
                prop_assert_eq!(Buckets::parse(&buckets.to_string()), Some(buckets));
            }
        }
    }
}
