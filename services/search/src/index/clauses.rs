//! The messages that match a clause of a query, and their scores.
//!
//! Invariant: a score uses no statistics of the index, and a prefix is expanded to all of its terms.

use std::collections::BTreeSet;
use std::ops::{Bound, Range};

use tantivy::fieldnorm::FieldNormReader;
use tantivy::query::{
    Bm25StatisticsProvider, Bm25Weight, EnableScoring, InvertedIndexRangeQuery, PhrasePrefixQuery,
    PhraseQuery, Query as _, Scorer, TermQuery, TermSetQuery, Weight,
};
use tantivy::schema::{Field, IndexRecordOption};
use tantivy::{DocId, Result, SegmentReader, Term};

use super::{FORMS, Snapshot, TEXT};
use crate::text::{Clause, GAP};

/// The number of terms in a typical message.
const TYPICAL_LENGTH: u64 = 16;
/// What another form of a word counts, compared with the form that was typed.
const OTHER_FORM_FACTOR: f32 = 0.25;

/// How a clause scores a message of one segment.
enum Rank {
    /// By the scorer that has found the message.
    Phrase,
    Prefix,
    /// By this scorer of the typed form, if the message has that form.
    Word(Box<dyn Scorer>),
}

/// The scores of one segment's messages.
pub(super) struct Ranking {
    ranks: Vec<Rank>,
    lengths: FieldNormReader,
    single_match: Bm25Weight,
}

impl Snapshot {
    pub(super) fn matching(&self, clause: &Clause, is_scored: bool) -> Result<Box<dyn Weight>> {
        let scoring = self.scoring(is_scored);
        match clause {
            Clause::Word { forms, .. } => {
                let mut keys = Vec::new();
                for form in forms {
                    keys.extend(
                        self.keys_in(FORMS, form.keys())?.into_iter().filter(|it| form.matches_key(it)),
                    );
                }
                self.any_of(FORMS, keys)
            }
            Clause::Phrase(keys) => match &keys[..] {
                [(_, key)] => TermQuery::new(term(key), IndexRecordOption::WithFreqs).weight(scoring),
                _ => PhraseQuery::new(phrase(keys)).weight(scoring),
            },
            Clause::Prefix(keys) => {
                let (_, start) = keys.last().expect("a prefix has a key");
                // No term has the last character of Unicode, which is no letter.
                let end = format!("{start}{}", char::MAX);
                if keys.len() == 1 {
                    let query = InvertedIndexRangeQuery::new(
                        Bound::Included(term(start)),
                        Bound::Excluded(term(&end)),
                    );
                    return query.weight(scoring);
                }

                // The query allocates for its limit, so that is the exact number.
                let mut query = PhrasePrefixQuery::new(phrase(keys));
                query.set_max_expansions(self.keys_in(TEXT, start.clone()..end)?.len() as u32);
                query.weight(self.scoring(false))
            }
        }
    }

    pub(super) fn any_of(
        &self,
        field: Field,
        values: impl IntoIterator<Item = String>,
    ) -> Result<Box<dyn Weight>> {
        let terms = Vec::from_iter(values.into_iter().map(|it| Term::from_field_text(field, &it)));
        match &terms[..] {
            [term] => TermQuery::new(term.clone(), IndexRecordOption::Basic).weight(self.scoring(false)),
            _ => TermSetQuery::new(terms).weight(self.scoring(false)),
        }
    }

    pub(super) fn ranking(&self, clauses: &[Clause], segment: &SegmentReader) -> Result<Ranking> {
        let rank = |clause: &Clause| match clause {
            Clause::Phrase(_) => Ok(Rank::Phrase),
            Clause::Prefix(_) => Ok(Rank::Prefix),
            Clause::Word { typed, .. } => {
                let query = TermQuery::new(term(typed), IndexRecordOption::WithFreqs);
                query.weight(self.scoring(true))?.scorer(segment, 1.0).map(Rank::Word)
            }
        };
        Ok(Ranking {
            ranks: clauses.iter().map(rank).collect::<Result<_>>()?,
            lengths: segment.get_fieldnorms_reader(TEXT)?,
            single_match: Bm25Weight::for_terms(&Constant, &[term("")])?,
        })
    }

    pub(super) fn scoring(&self, is_enabled: bool) -> EnableScoring<'_> {
        if is_enabled {
            EnableScoring::enabled_from_statistics_provider(&Constant, &self.searcher)
        } else {
            EnableScoring::disabled_from_searcher(&self.searcher)
        }
    }

    fn keys_in(&self, field: Field, range: Range<String>) -> Result<BTreeSet<String>> {
        let mut found = BTreeSet::new();
        for segment in self.searcher.segment_readers() {
            let index = segment.inverted_index(field)?;
            let mut keys = index.terms().range().ge(&range.start).lt(&range.end).into_stream()?;
            while keys.advance() {
                found.insert(String::from_utf8_lossy(keys.key()).into());
            }
        }
        Ok(found)
    }
}

impl Ranking {
    /// `scorers` begins with those of the clauses, which are on `doc`. The documents of the calls ascend.
    pub(super) fn score(&mut self, doc: DocId, scorers: &mut [Box<dyn Scorer>]) -> u32 {
        /// Scores are added as integers, whose sum does not depend on their order.
        const SCALE: f32 = 10_000.0;

        let single_match = || self.single_match.score(self.lengths.fieldnorm_id(doc), 1);
        let parts = self.ranks.iter_mut().zip(scorers).map(|(rank, scorer)| match rank {
            Rank::Phrase => scorer.score(),
            Rank::Prefix => single_match(),
            Rank::Word(typed) => {
                if first_from(typed.as_mut(), doc) == doc {
                    typed.score()
                } else {
                    OTHER_FORM_FACTOR * single_match()
                }
            }
        });
        parts.map(|it| (it * SCALE) as u32).sum()
    }
}

/// Moves a scorer to its first document from `target` on. That is often the next, and a step costs less than a seek.
pub(super) fn first_from(scorer: &mut dyn Scorer, target: DocId) -> DocId {
    let mut doc = scorer.doc();
    if doc < target {
        doc = scorer.advance();
    }
    if doc < target { scorer.seek(target) } else { doc }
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

fn phrase(keys: &[(usize, String)]) -> Vec<Term> {
    let mut terms = Vec::new();
    for (distance, key) in keys {
        terms.resize_with(*distance, || term(GAP));
        terms.push(term(key));
    }
    terms
}

fn term(text: &str) -> Term {
    Term::from_field_text(TEXT, text)
}
