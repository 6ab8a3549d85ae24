//! Sets of numbers, such as sequences, that are mostly consecutive.
//!
//! Invariant: the spans of a set are in order, are not empty, and do not touch.

use serde::{Deserialize, Serialize};

/// A range with both ends. It is empty if `from` is above `to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub from: u64,
    pub to: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spans(Vec<Span>);

impl Spans {
    #[must_use]
    pub fn between(from: u64, to: u64) -> Self {
        let mut spans = Self::default();
        spans.insert(Span { from, to });
        spans
    }

    pub(crate) fn as_slice(&self) -> &[Span] {
        &self.0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|it| it.from..=it.to)
    }

    pub(crate) fn contains(&self, number: u64) -> bool {
        self.0.get(self.0.partition_point(|it| it.to < number)).is_some_and(|it| it.from <= number)
    }

    /// The shortest span with all numbers that are less than `length` below the highest.
    pub(crate) fn top(&self, length: u64) -> Option<Span> {
        let to = self.0.last()?.to;
        let limit = to.saturating_sub(length - 1);
        let lowest = self.0[self.0.partition_point(|it| it.to < limit)];
        Some(Span { from: lowest.from.max(limit), to })
    }

    pub(crate) fn insert(&mut self, mut span: Span) {
        if span.from > span.to {
            return;
        }

        let start = self.0.partition_point(|it| it.to.saturating_add(1) < span.from);
        let end = self.0.partition_point(|it| it.from <= span.to.saturating_add(1));
        for touched in self.0.drain(start..end) {
            span = Span { from: span.from.min(touched.from), to: span.to.max(touched.to) };
        }
        self.0.insert(start, span);
    }

    pub(crate) fn add(&mut self, number: u64) {
        self.insert(Span { from: number, to: number });
    }

    pub(crate) fn add_all(&mut self, other: &Self) {
        other.0.iter().for_each(|it| self.insert(*it));
    }

    pub(crate) fn remove(&mut self, span: Span) {
        let start = self.0.partition_point(|it| it.to < span.from);
        let end = self.0.partition_point(|it| it.from <= span.to);
        if span.from > span.to || start == end {
            return;
        }

        let hull = Span { from: self.0[start].from, to: self.0[end - 1].to };
        self.0.drain(start..end);
        if hull.from < span.from {
            self.insert(Span { from: hull.from, to: span.from - 1 });
        }
        if hull.to > span.to {
            self.insert(Span { from: span.to + 1, to: hull.to });
        }
    }

    pub(crate) fn without(&self, other: &Self) -> Self {
        let mut rest = self.clone();
        other.0.iter().for_each(|it| rest.remove(*it));
        rest
    }

    pub(crate) fn within(&self, other: &Self) -> Self {
        self.without(&self.without(other))
    }

    /// Fills the smallest gaps until at most this many spans are left.
    pub(crate) fn coarsen(&mut self, most: usize) {
        while self.0.len() > most {
            let gaps = self.0.windows(2).map(|it| Span { from: it[0].to, to: it[1].from });
            self.insert(gaps.min_by_key(|it| it.to - it.from).expect("one span may stay"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_bits(bits: u8) -> Spans {
        let mut spans = Spans::default();
        (0..8).filter(|it| bits >> it & 1 == 1).for_each(|it| spans.add(it));
        spans
    }

    #[test]
    fn sets_combine_like_their_bits() {
        for one in 0..64 {
            for other in 0..64 {
                let mut union = of_bits(one);
                union.add_all(&of_bits(other));
                assert_eq!(union, of_bits(one | other));
                assert_eq!(of_bits(one).without(&of_bits(other)), of_bits(one & !other));
                assert_eq!(of_bits(one).within(&of_bits(other)), of_bits(one & other));
            }
        }
    }

    #[test]
    fn coarsening_fills_the_smallest_gap() {
        let mut spans = of_bits(0b1010_0001);
        spans.coarsen(2);
        assert_eq!(spans, of_bits(0b1110_0001));
    }
}
