//! The division of a text into terms.
//!
//! Hazard: the index holds the results of these rules, so a change needs a new `index::FORMAT`.

use icu_normalizer::DecomposingNormalizerBorrowed;
use icu_properties::props::{
    DefaultIgnorableCodePoint, ExtendedPictographic, GeneralCategory, GeneralCategoryGroup, Script,
};
use icu_properties::{CodePointMapData, CodePointSetData};
use tantivy::tokenizer::{Token, TokenStream, Tokenizer};

/// Longer words are compared by this many characters.
const TERM_CHARS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    /// A letter or digit of a script that has spaces between its words.
    Word,
    /// A character of a script without spaces. Each is a term, and a word is searched as their phrase.
    Unspaced,
    Emoji,
    /// One of the two characters of a country's flag.
    Flag,
    /// A mark that changes the meaning of the character before it.
    Mark,
    /// An accent, or an invisible character.
    Ignored,
    Separator,
}

/// A text's terms, each with its position for phrases and its range of bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Terms {
    tokens: Vec<Token>,
    /// The class of the last term.
    last: Option<Class>,
    /// No separator has followed the last term.
    is_open: bool,
    last_chars: usize,
}

impl Terms {
    pub(crate) fn of(text: &str) -> Vec<Token> {
        let mut this = Self::default();
        for (start, character) in text.char_indices() {
            let range = (start, start + character.len_utf8());
            if character.is_ascii() {
                let class = if character.is_ascii_alphanumeric() { Class::Word } else { Class::Separator };
                this.push(character.to_ascii_lowercase(), class, range);
            } else if CodePointSetData::new::<ExtendedPictographic>().contains(character) {
                // Decomposing `™` would add letters to the word before it.
                this.push(character, Class::Emoji, range);
            } else {
                let parts = DecomposingNormalizerBorrowed::new_nfkd().normalize_iter([character].into_iter());
                for part in parts.flat_map(char::to_lowercase) {
                    match spelling(part) {
                        Some(letters) => letters.chars().for_each(|it| this.push(it, Class::Word, range)),
                        None => this.push(part, class(part), range),
                    }
                }
            }
        }
        this.tokens
    }

    fn push(&mut self, character: char, class: Class, (start, end): (usize, usize)) {
        let open = self.last.filter(|_| self.is_open);
        match (class, open) {
            (Class::Separator, _) => self.is_open = false,
            (Class::Mark | Class::Ignored, None) => {}
            (Class::Mark | Class::Ignored, _) | (Class::Word, Some(Class::Word)) => {
                let token = self.tokens.last_mut().expect("a term is open");
                token.offset_to = end;
                if class != Class::Ignored && open != Some(Class::Emoji) && self.last_chars < TERM_CHARS_MAX {
                    token.text.push(character);
                    self.last_chars += 1;
                }
            }
            (Class::Flag, Some(Class::Flag)) if self.last_chars == 1 => {
                self.push(character, Class::Mark, (start, end));
            }
            _ => {
                // Without a gap, `東京` would match `東。京`.
                let has_gap = class == Class::Unspaced && self.last == Some(class) && !self.is_open;
                let position = self.tokens.last().map_or(0, |it| it.position + 1 + usize::from(has_gap));
                let text = character.into();
                self.tokens.push(Token {
                    offset_from: start,
                    offset_to: end,
                    position,
                    text,
                    position_length: 1,
                });
                (self.last, self.is_open, self.last_chars) = (Some(class), true, 1);
            }
        }
    }
}

/// The plain form of a lowercase letter that Unicode does not decompose.
fn spelling(letter: char) -> Option<&'static str> {
    Some(match letter {
        'ß' => "ss",
        'æ' => "ae",
        'œ' => "oe",
        'þ' => "th",
        'ð' | 'đ' => "d",
        'ħ' => "h",
        'ı' => "i",
        'ł' => "l",
        'ø' => "o",
        'ς' => "σ",
        _ => return None,
    })
}

fn class(character: char) -> Class {
    let category = CodePointMapData::<GeneralCategory>::new().get(character);
    let script = CodePointMapData::<Script>::new().get(character);
    match character {
        // The zero-width space.
        '\u{200b}' => Class::Separator,
        // The voicing marks of kana.
        '\u{3099}' | '\u{309a}' => Class::Mark,
        // The long vowel of kana, which belongs to no script.
        'ー' => Class::Unspaced,
        // The tatweel only stretches an Arabic word.
        '\u{640}' => Class::Ignored,
        '\u{1f1e6}'..='\u{1f1ff}' => Class::Flag,
        // Skin tones.
        '\u{1f3fb}'..='\u{1f3ff}' => Class::Ignored,
        _ if CodePointSetData::new::<DefaultIgnorableCodePoint>().contains(character) => Class::Ignored,
        _ if GeneralCategoryGroup::Mark.contains(category) => match script {
            Script::Inherited | Script::Arabic | Script::Hebrew | Script::Cyrillic => Class::Ignored,
            _ => Class::Mark,
        },
        _ if !GeneralCategoryGroup::Letter.union(GeneralCategoryGroup::Number).contains(category) => {
            Class::Separator
        }
        _ => match script {
            Script::Han | Script::Hiragana | Script::Katakana | Script::Bopomofo => Class::Unspaced,
            Script::Thai | Script::Lao | Script::Khmer | Script::Myanmar => Class::Unspaced,
            _ => Class::Word,
        },
    }
}

impl Tokenizer for Terms {
    type TokenStream<'a> = Stream;

    fn token_stream(&mut self, text: &str) -> Stream {
        Stream { rest: Self::of(text).into_iter(), token: Token::default() }
    }
}

#[derive(Debug)]
pub(crate) struct Stream {
    rest: std::vec::IntoIter<Token>,
    token: Token,
}

impl TokenStream for Stream {
    fn advance(&mut self) -> bool {
        self.rest.next().map(|it| self.token = it).is_some()
    }

    fn token(&self) -> &Token {
        &self.token
    }

    fn token_mut(&mut self) -> &mut Token {
        &mut self.token
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn terms(text: &str) -> String {
        Vec::from_iter(Terms::of(text).into_iter().map(|it| it.text)).join("|")
    }

    #[test]
    fn case_accents_and_width_are_folded() {
        for (text, expected) in [
            ("Café, CAFE\u{301}! don't", "cafe|cafe|don|t"),
            ("Straße İstanbul Łódź ΟΔΟΣ οδός", "strasse|istanbul|lodz|οδοσ|οδοσ"),
            ("Ｆｕｌｌ ﬁle 𝐁old soft\u{ad}ware a\u{200b}b", "full|file|bold|software|a|b"),
            ("שָׁלוֹם كِتَـاب", "שלום|كتاب"),
            ("Acme™ 👍🏽❤️x", "acme|™|👍|❤|x"),
            ("iPhone手机15", "iphone|手|机|15"),
            ("\u{301}\u{3099} ...", ""),
        ] {
            assert_eq!(terms(text), expected);
        }
    }

    #[test]
    fn marks_that_change_a_word_are_kept() {
        assert_eq!(terms("ｶﾞｰ"), terms("ガー"));
        assert_ne!(terms("が"), terms("か"));
        assert_ne!(terms("काम"), terms("कम"));
    }

    #[test]
    fn a_long_word_is_cut_but_covered() {
        let [token] = &Terms::of(&"é".repeat(500))[..] else { panic!("expected one term") };
        assert_eq!((&*token.text, token.offset_to), (&*"e".repeat(TERM_CHARS_MAX), 1000));
    }

    #[test]
    fn every_term_has_a_range_of_whole_characters() {
        let text = String::from_iter(('\0'..'\u{3400}').chain('\u{f900}'..'\u{10000}'));
        let tokens = Terms::of(&text);
        assert!(
            tokens.iter().all(|it| text.get(it.offset_from..it.offset_to).is_some_and(|it| !it.is_empty()))
        );
        assert!(tokens.is_sorted_by(|a, b| a.position < b.position && a.offset_to <= b.offset_to));
    }

    #[test]
    fn a_flag_is_one_term() {
        let terms = Vec::from_iter(Terms::of("a🇩🇪🇸🇪").into_iter().map(|it| (it.text, it.offset_to)));
        assert_eq!(terms, [("a".into(), 1), ("🇩🇪".into(), 9), ("🇸🇪".into(), 17)]);
    }
}
