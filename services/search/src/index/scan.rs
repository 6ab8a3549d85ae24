//! The search for the best candidates in a snapshot.
//!
//! Invariant: whether a message matches, and its place in the order, depend on that message alone.

use std::collections::BTreeSet;
use std::ops::Range;

use tantivy::query::{AllQuery, Query as _, Scorer, TermQuery, Weight};
use tantivy::schema::IndexRecordOption;
use tantivy::{DocId, Result, SegmentReader, TERMINATED, Term};

use super::clauses::{Ranking, first_from};
use super::order::{Best, Order, Place};
use super::snapshot::{Snapshot, damaged};
use super::{AUTHOR, HAS_ATTACHMENTS, ROOM, room_term};
use crate::cluster::Room;
use crate::text::{Content, Query, Rules, Text};

#[derive(Clone, Debug, Default)]
pub(crate) struct Scan {
    /// `None` matches every message, and a query without a clause matches none.
    pub(crate) query: Option<Query>,
    /// A message with any of its clauses does not match.
    pub(crate) exclude: Query,
    pub(crate) needs_attachments: bool,
    /// Their names, or none for all.
    pub(crate) rooms: BTreeSet<String>,
    /// None for all.
    pub(crate) authors: Vec<String>,
    /// In Unix nanoseconds.
    pub(crate) times: Range<u64>,
    pub(crate) order: Order,
    pub(crate) after: Option<Place>,
}

/// A scan's position in one segment.
struct Scorers {
    /// Those of the query's clauses come first.
    required: Vec<Box<dyn Scorer>>,
    excluded: Vec<Box<dyn Scorer>>,
    ranking: Option<Ranking>,
}

impl Snapshot {
    /// The first `count` matches, in order. `first_visible` gives the lowest position that counts in a room, which
    /// may be an open one.
    pub(crate) fn scan(
        &self,
        scan: &Scan,
        count: usize,
        first_visible: impl Fn(&Room, bool) -> u64,
    ) -> Result<Vec<Place>> {
        let clauses = match &scan.query {
            Some(query) if query.0.is_empty() => return Ok(Vec::new()),
            Some(query) => &query.0[..],
            None => &[],
        };
        let is_scored = scan.order == Order::Relevance && !clauses.is_empty();
        let mut required =
            clauses.iter().map(|it| self.matching(it, is_scored)).collect::<Result<Vec<_>>>()?;
        required.extend(self.filters(scan)?);
        let excluded =
            scan.exclude.0.iter().map(|it| self.matching(it, false)).collect::<Result<Vec<_>>>()?;

        let mut best = Best::new(scan.order, scan.after.as_ref(), count);
        let mut segments = Vec::new();
        for (segment, rooms) in self.segments() {
            let times = segment.fast_fields().u64("time")?;
            let (earliest, latest) = (times.min_value(), times.max_value());
            if earliest < scan.times.end && latest >= scan.times.start {
                segments.push((if scan.order == Order::Oldest { earliest } else { latest }, segment, rooms));
            }
        }
        segments.sort_by(|a, b| scan.order.compare(&a.0, &b.0));
        for (best_time, segment, rooms) in segments {
            if !is_scored && !best.may_take(0, best_time) {
                break;
            }
            let mut scorers = Scorers {
                required: required.iter().map(|it| it.scorer(segment, 1.0)).collect::<Result<_>>()?,
                excluded: excluded.iter().map(|it| it.scorer(segment, 1.0)).collect::<Result<_>>()?,
                ranking: is_scored.then(|| self.ranking(clauses, segment)).transpose()?,
            };
            if !scan.rooms.is_empty() {
                let named = rooms.iter().filter(|it| scan.rooms.contains(&it.name));
                scorers.required.push(self.any_of(ROOM, named.map(room_term))?.scorer(segment, 1.0)?);
            }
            scan.collect(segment, rooms, scorers, &first_visible, &mut best)?;
        }
        Ok(best.finish())
    }

    fn filters(&self, scan: &Scan) -> Result<Vec<Box<dyn Weight>>> {
        let mut filters = Vec::new();
        if !scan.authors.is_empty() {
            filters.push(self.any_of(AUTHOR, scan.authors.clone())?);
        }
        if scan.needs_attachments {
            let query =
                TermQuery::new(Term::from_field_bool(HAS_ATTACHMENTS, true), IndexRecordOption::Basic);
            filters.push(query.weight(self.scoring(false))?);
        }
        if filters.is_empty() && scan.query.is_none() && scan.rooms.is_empty() {
            filters.push(AllQuery.weight(self.scoring(false))?);
        }
        Ok(filters)
    }
}

impl Scan {
    /// The matches in a message's current text, or `None` if its content does not match.
    pub(crate) fn highlights(&self, content: &Content, rules: &Rules) -> Option<Vec<Range<usize>>> {
        let text = Text::new(&content.text, rules);
        if (self.needs_attachments && !content.has_attachments) || self.exclude.has_clause_in(&text) {
            return None;
        }
        self.query.as_ref().map_or(Some(Vec::new()), |it| it.find(&text))
    }

    /// The checks that reject most of many matches come first.
    fn collect<'a>(
        &self,
        segment: &SegmentReader,
        rooms: &'a [Room],
        mut scorers: Scorers,
        first_visible: impl Fn(&Room, bool) -> u64,
        best: &mut Best<'a>,
    ) -> Result<()> {
        let columns = segment.fast_fields();
        let column = |name| columns.u64(name).map(|it| it.first_or_default_col(0));
        let times = column("time")?;
        let seqs = column("seq")?;
        let numbers = columns.str("room")?.ok_or_else(damaged)?.ords().clone().first_or_default_col(0);
        let (are_open, mut firsts) = (columns.bool("is_open")?, vec![None; rooms.len()]);

        assert!(!scorers.required.is_empty(), "only a scorer ends the loop");
        let mut next = 0;
        while let Some(doc) = next_in_all(&mut scorers.required, next) {
            next = doc + 1;
            let mut score = 0;
            if let Some(ranking) = &mut scorers.ranking {
                score = ranking.score(doc, &mut scorers.required);
                if !best.may_take(score, u64::MAX) {
                    continue;
                }
            }
            let time = times.get_val(doc);
            if !self.times.contains(&time) || !best.may_take(score, time) || segment.is_deleted(doc) {
                continue;
            }
            let number = numbers.get_val(doc) as usize;
            let (room, seq) = (&rooms[number], seqs.get_val(doc));
            let first =
                firsts[number].get_or_insert_with(|| first_visible(room, are_open.first(doc) == Some(true)));
            if seq >= *first && scorers.excluded.iter_mut().all(|it| first_from(it.as_mut(), doc) != doc) {
                best.push(Place { score, time, room, seq });
            }
        }
        Ok(())
    }
}

/// The first document from `target` on that all scorers have. They are left on it.
fn next_in_all(scorers: &mut [Box<dyn Scorer>], mut target: DocId) -> Option<DocId> {
    let (mut at, mut agreed) = (0, 0);
    while agreed < scorers.len() {
        let doc = first_from(scorers[at].as_mut(), target);
        if doc == TERMINATED {
            return None;
        }
        (agreed, target) = (if doc == target { agreed + 1 } else { 1 }, doc);
        at = if at + 1 == scorers.len() { 0 } else { at + 1 };
    }
    Some(target)
}
