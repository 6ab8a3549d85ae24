//! The stems of a word in each language, from Snowball's stemmers.
//!
//! A message's word gets every stem that it may have, and a query's word only the likely ones. Guessing on both sides
//! would join unrelated words.

use frostem::{Algorithm, Stemmer};
use icu_properties::props::Script;
use serde::{Deserialize, Serialize};

use super::affixes::{ARABIC, HEBREW};
use super::terms::{Term, folded, spelled};

/// The fewest letters of the first and of the last part of a German compound.
const COMPOUND_HEAD_MIN: usize = 3;
const COMPOUND_TAIL_MIN: usize = 5;
const COMPOUND_TAIL_MAX: usize = 16;
/// The Turkish stemmer also shortens words without a suffix, so a query does not use its shortest stems.
const TURKISH_QUERY_STEM_MIN: usize = 4;
/// Frequent words that only look like a noun with a suffix.
const TURKISH_STOP_WORDS: [&str; 7] = ["icin", "ile", "ise", "ona", "once", "onu", "onun"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Language {
    Arabic,
    English,
    German,
    Hebrew,
    Russian,
    Turkish,
}

/// A word, as the stemmers need it.
pub(super) struct Word<'a> {
    pub(super) term: &'a Term,
    /// Its part of the message or query.
    pub(super) source: &'a str,
}

impl Language {
    pub(super) const ALL: [Self; 6] =
        [Self::Arabic, Self::English, Self::German, Self::Hebrew, Self::Russian, Self::Turkish];

    pub(super) fn script(self) -> Script {
        match self {
            Self::Arabic => Script::Arabic,
            Self::English | Self::German | Self::Turkish => Script::Latin,
            Self::Hebrew => Script::Hebrew,
            Self::Russian => Script::Cyrillic,
        }
    }

    /// Whether a message may have words of this language. Most messages are too short to detect their language, so
    /// only clear signs of another language rule one out. English words appear in every language.
    pub(super) fn is_possible(self, text: &str, terms: &[Term]) -> bool {
        let has_word = |is_sign: fn(&str) -> bool| terms.iter().any(|it| is_sign(&it.text));
        match self {
            Self::German => {
                !has_word(is_english) || has_word(is_german) || text.contains(['ä', 'ö', 'ü', 'ß'])
            }
            Self::Turkish => {
                !(has_word(is_english) || has_word(is_german)) || text.contains(['ç', 'ğ', 'ı', 'ş'])
            }
            Self::Arabic | Self::English | Self::Hebrew | Self::Russian => true,
        }
    }

    pub(super) fn stems_in_message(self, word: &Word<'_>) -> Vec<String> {
        let plain = &word.term.text;
        let stem = self.stem(word);
        let mut stems = match self {
            Self::Arabic => ARABIC.readings(plain),
            Self::German if word.source.starts_with(char::is_uppercase) => compound_tails(plain),
            Self::Hebrew => HEBREW.readings(plain),
            Self::Turkish => turkish_beginnings(plain, &stem),
            Self::English | Self::German | Self::Russian => Vec::new(),
        };
        stems.push(stem);
        stems
    }

    pub(super) fn stems_in_query(self, word: &Word<'_>) -> Vec<String> {
        let plain = word.term.text.clone();
        let stem = self.stem(word);
        match self {
            Self::Turkish if stem.len() < TURKISH_QUERY_STEM_MIN => vec![plain],
            Self::English | Self::German => vec![stem],
            Self::Arabic | Self::Hebrew | Self::Russian | Self::Turkish => vec![plain, stem],
        }
    }

    fn stem(self, word: &Word<'_>) -> String {
        let plain = &word.term.text;
        match self {
            Self::Arabic => snowball(Algorithm::Arabic, &spelled(word.source)),
            Self::English => snowball(Algorithm::English, plain),
            Self::German => snowball(Algorithm::German, plain),
            Self::Hebrew => {
                plain.strip_prefix('ה').filter(|it| it.chars().count() > 2).unwrap_or(plain).into()
            }
            Self::Russian => snowball(Algorithm::Russian, &spelled(word.source)),
            Self::Turkish if TURKISH_STOP_WORDS.contains(&plain.as_str()) => plain.clone(),
            Self::Turkish => {
                // Suffixes follow the harmony of vowels, in which `ı` and `i` differ.
                let lowercase = spelled(&word.source.replace('I', "ı").replace('İ', "i"));
                // The stemmer misses many suffixes that stand before the relative `ki`.
                let locative =
                    lowercase.strip_suffix("ki").filter(|it| it.len() > 3 && it.ends_with(['a', 'e']));
                snowball(Algorithm::Turkish, locative.unwrap_or(&lowercase))
            }
        }
    }
}

fn snowball(algorithm: Algorithm, word: &str) -> String {
    folded(&Stemmer::new(algorithm).stem(word))
}

fn is_english(word: &str) -> bool {
    matches!(
        word,
        "the" | "and" | "you" | "that" | "this" | "with" | "for" | "have" | "are" | "what" | "to" | "of"
    )
}

fn is_german(word: &str) -> bool {
    matches!(
        word,
        "der" | "die" | "das" | "und" | "ist" | "nicht" | "ich" | "wir" | "mit" | "ein" | "eine" | "zu"
    )
}

/// The stems of all ends of a noun that are long enough to be the last part of a compound.
fn compound_tails(noun: &str) -> Vec<String> {
    let tails = noun.char_indices().skip(COMPOUND_HEAD_MIN).map(|(at, _)| &noun[at..]);
    let tails = tails.filter(|it| (COMPOUND_TAIL_MIN..=COMPOUND_TAIL_MAX).contains(&it.len()));
    tails.map(|it| snowball(Algorithm::German, it)).filter(|it| it.len() >= COMPOUND_TAIL_MIN).collect()
}

/// The stemmer removes all that may be a suffix, so the noun ends anywhere between the stem's end and the word's.
fn turkish_beginnings(word: &str, stem: &str) -> Vec<String> {
    // It leaves the `s` of the possessive in `bölgesi`.
    let is_possessive =
        stem.len() > 3 && word.strip_prefix(stem).is_some_and(|it| it.starts_with(['i', 'u']));
    let shortest = stem.strip_suffix('s').filter(|_| is_possessive).unwrap_or(stem);
    (shortest.len()..=word.len()).filter_map(|end| word.get(..end)).map(String::from).collect()
}
