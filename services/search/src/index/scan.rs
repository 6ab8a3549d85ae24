//! The search for the best candidates in a snapshot.
//!
//! Invariant: whether a message matches, and its place in the order, depend on that message alone. Scores use no
//! statistics of the index, and a prefix is expanded to all of its terms.

use std::collections::BTreeSet;
use std::ops::{Bound, Range};

use tantivy::query::{
    Bm25StatisticsProvider, Bm25Weight, EnableScoring, InvertedIndexRangeQuery, PhraseQuery, Query as _,
    Scorer, TermQuery, TermSetQuery, Weight,
};
use tantivy::schema::{Field, IndexRecordOption};
use tantivy::{DocId, DocSet as _, Result, SegmentReader, TERMINATED, Term};

use super::order::{Best, Order, Place};
use super::snapshot::{Snapshot, damaged};
use super::{AUTHOR, ROOM, TEXT, room_term};
use crate::cluster::Room;
use crate::text::{Clause, Query};

/// The number of terms in a typical message.
const TYPICAL_LENGTH: u64 = 16;
/// Scores are added as integers, whose sum does not depend on their order.
const SCORE_SCALE: f32 = 10_000.0;

#[derive(Clone, Debug)]
pub(crate) struct Scan {
    pub(crate) query: Query,
    /// Their names, or none for all.
    pub(crate) rooms: BTreeSet<String>,
    /// None for all.
    pub(crate) authors: Vec<String>,
    /// In Unix nanoseconds.
    pub(crate) times: Range<u64>,
    pub(crate) order: Order,
    pub(crate) after: Option<Place>,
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
        let (weights, mut best) = (self.weights(scan)?, Best::new(scan.order, scan.after.as_ref(), count));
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
            if scan.order != Order::Relevance && !best.may_take(0, best_time) {
                break;
            }
            let mut scorers = weights.iter().map(|it| it.scorer(segment, 1.0)).collect::<Result<Vec<_>>>()?;
            if !scan.rooms.is_empty() {
                let named = rooms.iter().filter(|it| scan.rooms.contains(&it.name));
                scorers.push(self.any_of(ROOM, named.map(room_term))?.scorer(segment, 1.0)?);
            }
            scan.collect(segment, rooms, scorers, &first_visible, &mut best)?;
        }
        Ok(best.finish())
    }

    fn any_of(&self, field: Field, values: impl Iterator<Item = String>) -> Result<Box<dyn Weight>> {
        let query = TermSetQuery::new(values.map(|it| Term::from_field_text(field, &it)));
        query.weight(EnableScoring::disabled_from_searcher(&self.searcher))
    }

    /// One for each clause, and then one for the authors.
    fn weights(&self, scan: &Scan) -> Result<Vec<Box<dyn Weight>>> {
        let scoring = match scan.order {
            Order::Relevance => EnableScoring::enabled_from_statistics_provider(&Constant, &self.searcher),
            Order::Newest | Order::Oldest => EnableScoring::disabled_from_searcher(&self.searcher),
        };
        let weight = |clause: &Clause| match clause {
            Clause::Phrase(terms) => match &terms[..] {
                [(_, text)] => TermQuery::new(term(text), IndexRecordOption::WithFreqs).weight(scoring),
                _ => PhraseQuery::new_with_offset(terms.iter().map(|it| (it.0, term(&it.1))).collect())
                    .weight(scoring),
            },
            // No term has the last character of Unicode, which is no letter.
            Clause::Prefix(start) => {
                let end = Bound::Excluded(term(&format!("{start}{}", char::MAX)));
                InvertedIndexRangeQuery::new(Bound::Included(term(start)), end).weight(scoring)
            }
        };
        let authors = (!scan.authors.is_empty()).then(|| self.any_of(AUTHOR, scan.authors.iter().cloned()));
        scan.query.0.iter().map(weight).chain(authors).collect()
    }
}

impl Scan {
    /// `scorers` begins with those of the clauses. The checks that reject most of many matches come first.
    fn collect<'a>(
        &self,
        segment: &SegmentReader,
        rooms: &'a [Room],
        mut scorers: Vec<Box<dyn Scorer>>,
        first_visible: impl Fn(&Room, bool) -> u64,
        best: &mut Best<'a>,
    ) -> Result<()> {
        let columns = segment.fast_fields();
        let column = |name| columns.u64(name).map(|it| it.first_or_default_col(0));
        let (times, seqs, lengths) = (column("time")?, column("seq")?, segment.get_fieldnorms_reader(TEXT)?);
        let numbers = columns.str("room")?.ok_or_else(damaged)?.ords().clone().first_or_default_col(0);
        let (are_open, mut firsts) = (columns.bool("is_open")?, vec![None; rooms.len()]);
        let (of_prefix, mut next) = (Bm25Weight::for_terms(&Constant, &[term("")])?, 0);
        while let Some(doc) = next_in_all(&mut scorers, next) {
            next = doc + 1;
            let mut score = 0;
            if self.order == Order::Relevance {
                for (clause, scorer) in self.query.0.iter().zip(&mut scorers) {
                    let part = match clause {
                        Clause::Phrase(_) => scorer.score(),
                        Clause::Prefix(_) => of_prefix.score(lengths.fieldnorm_id(doc), 1),
                    };
                    score += (part * SCORE_SCALE) as u32;
                }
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
            if seq >= *first {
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
        let scorer = &mut scorers[at];
        let doc = match scorer.doc() {
            doc if doc >= target => doc,
            doc if doc + 1 == target => scorer.advance(),
            _ => scorer.seek(target),
        };
        if doc == TERMINATED {
            return None;
        }
        (agreed, target) = (if doc == target { agreed + 1 } else { 1 }, doc);
        at = if at + 1 == scorers.len() { 0 } else { at + 1 };
    }
    Some(target)
}

/// Statistics that give every term the same weight.
struct Constant;

impl Bm25StatisticsProvider for Constant {
    fn total_num_tokens(&self, _: Field) -> Result<u64> {
        Ok(2 * TYPICAL_LENGTH)
    }

    fn total_num_docs(&self) -> Result<u64> {
        Ok(2)
    }

    fn doc_freq(&self, _: &Term) -> Result<u64> {
        Ok(1)
    }
}

fn term(text: &str) -> Term {
    Term::from_field_text(TEXT, text)
}
