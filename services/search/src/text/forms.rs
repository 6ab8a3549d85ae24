//! The forms by which a word is found: its own spelling, and its stems.
//!
//! Invariant: two words match only if one analyzer gives them the same form. So the German stem of `plane` does not
//! find `plan` in an English sentence.

use std::ops::Range;

use super::korean;
use super::languages::{Language, Word};
use super::terms::{Class, Term};

/// The bit of the analyzer that keeps a word as it is. The lower bits are those of the languages.
const LITERAL: u8 = 1 << Language::ALL.len();
/// A longer word is an identifier, and has no stem.
const STEMMED_BYTES_MAX: usize = 64;
const APOSTROPHES: [&str; 4] = ["'", "’", "‘", "＇"];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Form {
    text: String,
    /// A bit for each analyzer that gives this form. They mostly agree, so most words need one key in the index.
    analyzers: u8,
}

/// A form, and the bytes of a message that have it.
pub(super) struct Occurrence {
    pub(super) form: Form,
    pub(super) bytes: Range<usize>,
}

impl Form {
    pub(super) fn literal(text: String) -> Self {
        Self { text, analyzers: LITERAL }
    }

    pub(super) fn matches(&self, other: &Self) -> bool {
        self.analyzers & other.analyzers != 0 && self.text == other.text
    }

    pub(super) fn into_key(mut self) -> String {
        assert!(self.analyzers.is_ascii(), "the analyzers are the key's last byte");
        self.text.extend([' ', char::from(self.analyzers)]);
        self.text
    }

    /// The index's keys with this text, from any analyzers.
    pub(crate) fn keys(&self) -> Range<String> {
        format!("{} ", self.text)..format!("{}!", self.text)
    }

    /// Whether one of [`Self::keys`] is that of a matching form.
    pub(crate) fn matches_key(&self, key: &str) -> bool {
        key.as_bytes().last().is_some_and(|it| it & self.analyzers != 0)
    }
}

pub(super) fn of_message(text: &str, terms: &[Term], languages: &[Language]) -> Vec<Occurrence> {
    let mut all = Vec::new();
    for (at, term) in terms.iter().enumerate() {
        if term.class == Class::Word || (term.class == Class::Hangul && korean::is_word(terms, at)) {
            let forms = of_word(text, term, languages, Language::stems_in_message);
            all.extend(forms.into_iter().map(|form| Occurrence { form, bytes: term.bytes.clone() }));
        }
    }

    for pair in terms.windows(2) {
        let bytes = pair[0].bytes.start..pair[1].bytes.end;
        all.extend(contraction(text, pair).map(|it| Occurrence { form: Form::literal(it), bytes }));
    }
    all
}

/// A query is stemmed in all languages, because each message has only the forms of its own.
pub(super) fn of_query(text: &str, term: &Term) -> Vec<Form> {
    of_word(text, term, &Language::ALL, Language::stems_in_query)
}

/// The spelling of two words without the apostrophe that joins them.
pub(super) fn contraction(text: &str, terms: &[Term]) -> Option<String> {
    let [first, second] = terms else { return None };
    let between = text.get(first.bytes.end..second.bytes.start)?;
    let is_contraction = APOSTROPHES.contains(&between) && terms.iter().all(|it| it.class == Class::Word);
    is_contraction.then(|| format!("{}{}", first.text, second.text))
}

fn of_word(
    text: &str,
    term: &Term,
    languages: &[Language],
    stems: fn(Language, &Word<'_>) -> Vec<String>,
) -> Vec<Form> {
    let mut forms = vec![Form::literal(term.text.clone())];
    if term.bytes.len() > STEMMED_BYTES_MAX || term.has_symbol() || term.text.contains(char::is_numeric) {
        return forms;
    }

    let word = Word { term, source: &text[term.bytes.clone()] };
    for language in languages.iter().filter(|it| it.script() == term.script) {
        let analyzers = 1 << *language as u8;
        for text in stems(*language, &word).into_iter().filter(|it| it.chars().count() > 1) {
            match forms.iter_mut().find(|it| it.text == text) {
                Some(form) => form.analyzers |= analyzers,
                None => forms.push(Form { text, analyzers }),
            }
        }
    }
    forms
}
