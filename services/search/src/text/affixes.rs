//! The articles, prepositions and pronouns that Arabic and Hebrew join to a word.
//!
//! Only a dictionary could tell them from the word's own letters, so every reading is kept. Snowball has no stemmer
//! for Hebrew, and picks one reading for Arabic. The tables are spelled as terms are: `ة` is `ه`, and no letter is final.

use std::iter::once;

/// Shorter remainders are mostly other words.
const LETTERS_MIN: usize = 3;

/// Each field is a list with spaces between its items.
pub(super) struct Affixes {
    /// A word may begin with one item of each list, in this order.
    prefixes: &'static [&'static str],
    /// The prefixes after which two letters are a word.
    articles: &'static str,
    suffixes: &'static str,
    /// The suffixes that replace `feminine`.
    feminine_suffixes: &'static str,
    feminine: &'static str,
}

pub(super) const ARABIC: Affixes = Affixes {
    prefixes: &["و ف", "ال بال كال لل ب ك ل"],
    articles: "ال بال كال لل",
    suffixes: "ها هم هما هن ك كم نا ا ات ان ين ون",
    feminine_suffixes: "ات ته تها تهم تهما تك تكم تنا تي تان تين",
    feminine: "ه",
};

pub(super) const HEBREW: Affixes = Affixes {
    prefixes: &["ו", "ש כש", "ה ב כ ל מ מה"],
    articles: "ה ב ל מה",
    suffixes: "ימ ות י ו יו יה יהמ נו",
    feminine_suffixes: "ת ות תו תה תי תמ",
    feminine: "ה",
};

impl Affixes {
    /// The word, and each word that it may be a form of.
    pub(super) fn readings(&self, word: &str) -> Vec<String> {
        let mut bases = vec![word];
        for prefixes in self.prefixes {
            for base in bases.clone() {
                bases.extend(prefixes.split(' ').filter_map(|prefix| self.without_prefix(base, prefix)));
            }
        }

        let mut readings = Vec::new();
        for base in bases {
            let plain = self.suffixes.split(' ').filter_map(|it| base.strip_suffix(it)).map(String::from);
            let feminine = self.feminine_suffixes.split(' ').filter_map(|it| base.strip_suffix(it));
            let shortened = plain.chain(feminine.map(|it| [it, self.feminine].concat()));
            readings
                .extend(once(base.into()).chain(shortened.filter(|it| it.chars().count() >= LETTERS_MIN)));
        }
        readings
    }

    fn without_prefix<'a>(&self, word: &'a str, prefix: &str) -> Option<&'a str> {
        let rest = word.strip_prefix(prefix)?;
        let is_article = self.articles.split(' ').any(|it| it == prefix);
        (rest.chars().count() + usize::from(is_article) >= LETTERS_MIN).then_some(rest)
    }
}
