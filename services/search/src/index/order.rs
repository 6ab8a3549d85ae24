//! The order of results.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::cluster::Room;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Order {
    #[default]
    Relevance,
    Newest,
    Oldest,
}

/// A message, with what decides its place among the results. The score is 0 in an order by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub(crate) struct Place<R = Room> {
    pub(super) score: u32,
    pub(super) time: u64,
    pub(crate) room: R,
    pub(crate) seq: u64,
}

impl<R> Place<R> {
    fn with<'a, T>(&'a self, room: impl FnOnce(&'a R) -> T) -> Place<T> {
        Place { score: self.score, time: self.time, room: room(&self.room), seq: self.seq }
    }
}

impl Order {
    /// `Less` if the first comes first.
    pub(super) fn compare<T: Ord>(self, one: &T, other: &T) -> Ordering {
        if self == Self::Oldest { one.cmp(other) } else { other.cmp(one) }
    }
}

/// The first `count` of the places that it is given, after that of a cursor.
pub(super) struct Best<'a> {
    order: Order,
    after: Option<Place<&'a Room>>,
    count: usize,
    places: Vec<Place<&'a Room>>,
    /// The score and time of a place that `count` others precede.
    worst: Option<(u32, u64)>,
}

impl<'a> Best<'a> {
    pub(super) fn new(order: Order, after: Option<&'a Place>, count: usize) -> Self {
        Self { order, after: after.map(|it| it.with(|room| room)), count, places: Vec::new(), worst: None }
    }

    pub(super) fn may_take(&self, score: u32, time: u64) -> bool {
        self.worst.is_none_or(|worst| self.order.compare(&(score, time), &worst).is_le())
    }

    pub(super) fn push(&mut self, place: Place<&'a Room>) {
        if self.after.is_some_and(|it| self.order.compare(&it, &place).is_ge()) {
            return;
        }
        self.places.push(place);
        if self.places.len() > 2 * self.count {
            let (_, worst, _) =
                self.places.select_nth_unstable_by(self.count, |a, b| self.order.compare(a, b));
            self.worst = Some((worst.score, worst.time));
            self.places.truncate(self.count);
        }
    }

    pub(super) fn finish(mut self) -> Vec<Place> {
        self.places.sort_unstable_by(|a, b| self.order.compare(a, b));
        self.places.iter().take(self.count).map(|it| it.with(|room| Room::clone(room))).collect()
    }
}
