//! The division of a text into terms.

use std::ops::Range;

use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};
use icu_properties::props::{
    DefaultIgnorableCodePoint, ExtendedPictographic, GeneralCategory, GeneralCategoryGroup, Script,
};
use icu_properties::{CodePointMapData, CodePointSetData};
use tantivy::tokenizer::{Token, TokenStream, Tokenizer};

/// Longer words are compared by this many characters.
const TERM_CHARS_MAX: usize = 64;
/// It begins the key of an exact spelling, so that no prefix matches that key.
const EXACT: char = '=';
/// The key of a separator between two characters. In the index, an empty position would match any term.
pub(crate) const GAP: &str = " ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// A letter or digit of a script that has spaces between its words.
    Word,
    /// A character of a script without spaces. Each is a term, and a word is searched as their phrase.
    Unspaced,
    /// A Korean syllable. Particles join their words, so Korean is searched like a script without spaces.
    Hangul,
    Emoji,
    /// One of the two characters of a country's flag.
    Flag,
    /// A mark that changes the meaning of the character before it.
    Mark,
    /// A mark that only the exact spelling has.
    Accent,
    /// An invisible or decorative character.
    Ignored,
    Separator,
}

impl Class {
    pub(super) fn is_unspaced(self) -> bool {
        matches!(self, Self::Unspaced | Self::Hangul)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Term {
    /// Its key: in lowercase, and without accents.
    pub(super) text: String,
    /// A second key with its accents and symbols, if it has any.
    pub(super) exact: Option<String>,
    /// Its place in a phrase.
    pub(super) position: usize,
    pub(super) bytes: Range<usize>,
    pub(super) class: Class,
    /// The script of its letters, or `Common` for a number.
    pub(super) script: Script,
}

impl Term {
    pub(super) fn touches(&self, next: &Self) -> bool {
        self.bytes.end >= next.bytes.start
    }

    /// Whether it is a name such as `C++`.
    pub(super) fn has_symbol(&self) -> bool {
        self.exact.as_ref().is_some_and(|it| it.ends_with(['+', '#']))
    }

    fn push_exact(&mut self, character: char) {
        let exact = self.exact.get_or_insert_with(|| format!("{EXACT}{}", self.text));
        if exact.len() < 4 * TERM_CHARS_MAX {
            exact.push(character);
        }
    }
}

/// The tokenizer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Terms {
    terms: Vec<Term>,
    /// No separator has followed the last term.
    is_open: bool,
    last_chars: usize,
    /// The bytes of the character that is being read.
    bytes: Range<usize>,
}

impl Terms {
    pub(super) fn of(text: &str) -> Vec<Term> {
        let mut this = Self::default();
        for (start, character) in text.char_indices() {
            this.bytes = start..start + character.len_utf8();
            if character.is_ascii_alphanumeric() {
                this.push(character.to_ascii_lowercase(), Class::Word);
            } else if character.is_ascii() {
                this.push_symbol(&text[start..]);
                this.is_open = false;
            } else if CodePointSetData::new::<ExtendedPictographic>().contains(character) {
                // Decomposing `™` would add letters to the word before it.
                this.push(character, Class::Emoji);
            } else {
                this.push_decomposed(character);
            }
        }
        this.terms
    }

    fn push_decomposed(&mut self, character: char) {
        // The dot of the Turkish capital is no accent.
        let character = if character == 'İ' { 'i' } else { character };
        // A Korean letter that is typed alone, as in `ㅠㅠ`, is no part of the syllable before it.
        let is_lone_jamo = ('ㄱ'..='ㅣ').contains(&character);

        let parts = DecomposingNormalizerBorrowed::new_nfkd().normalize_iter([character].into_iter());
        for part in parts.flat_map(char::to_lowercase).map(ascii_digit) {
            match spelling(part) {
                Some(letters) => letters.chars().for_each(|it| self.push(it, class(it))),
                None => self.push(part, if is_lone_jamo { Class::Hangul } else { class(part) }),
            }
        }
    }

    /// Adds the symbol of a name such as `C++`, `F#` or `A+` to the open word, if `rest` begins with one.
    fn push_symbol(&mut self, rest: &str) {
        let Some(term) = self.terms.last_mut().filter(|it| self.is_open && it.script == Script::Latin) else {
            return;
        };
        let length = match rest.as_bytes() {
            [b'+', b'+', ..] => 2,
            [b'+', b'0'..=b'9', ..] => return,
            [b'+' | b'#', ..] if self.last_chars == 1 => 1,
            _ => return,
        };
        if !rest[length..].starts_with(|it: char| it.is_ascii_alphabetic()) {
            rest[..length].chars().for_each(|it| term.push_exact(it));
            term.bytes.end += length;
        }
    }

    fn push(&mut self, character: char, class: Class) {
        let script = CodePointMapData::<Script>::new().get(character);
        match (class, self.terms.last_mut().filter(|_| self.is_open)) {
            (Class::Separator, _) => self.is_open = false,
            (Class::Mark | Class::Accent | Class::Ignored, None) => {}
            (Class::Accent, Some(term)) if term.class == Class::Word => {
                term.push_exact(character);
                term.bytes.end = self.bytes.end;
            }
            (Class::Mark, Some(term)) if term.class != Class::Emoji => self.extend(character),
            (Class::Mark | Class::Accent | Class::Ignored, Some(term)) => term.bytes.end = self.bytes.end,
            (Class::Word, Some(term)) if term.class == class && share_words(term.script, script) => {
                if script != Script::Common {
                    term.script = script;
                }
                self.extend(character);
            }
            (Class::Flag, Some(term)) if term.class == class && self.last_chars == 1 => {
                self.extend(character);
            }
            _ => self.begin(character, class, script),
        }
    }

    fn extend(&mut self, character: char) {
        let term = self.terms.last_mut().expect("a term is open");
        term.bytes.end = self.bytes.end;
        if self.last_chars < TERM_CHARS_MAX {
            self.last_chars += 1;
            term.text.push(character);
            if term.exact.is_some() {
                term.push_exact(character);
            }
        }
    }

    fn begin(&mut self, character: char, class: Class, script: Script) {
        // Without a gap, `東京` would match `東。京`.
        let has_gap = |last: &Term| class.is_unspaced() && last.class == class && !self.is_open;
        let position = self.terms.last().map_or(0, |it| it.position + 1 + usize::from(has_gap(it)));

        let bytes = self.bytes.clone();
        self.terms.push(Term { text: character.into(), exact: None, position, bytes, class, script });
        self.is_open = true;
        self.last_chars = 1;
    }
}

/// Digits continue a word, except in the scripts that join a preposition to a number.
fn share_words(one: Script, other: Script) -> bool {
    match (one, other) {
        (Script::Common, script) | (script, Script::Common) => {
            !matches!(script, Script::Arabic | Script::Hebrew)
        }
        _ => one == other,
    }
}

/// A word in lowercase, with its accents composed.
pub(super) fn spelled(word: &str) -> String {
    ComposingNormalizerBorrowed::new_nfkc().normalize(word).to_lowercase()
}

/// A lowercase word as the key of a term.
pub(super) fn folded(word: &str) -> String {
    if word.is_ascii() { word.into() } else { Terms::of(word).into_iter().map(|it| it.text).collect() }
}

/// Replaces an Arabic, Persian, Devanagari, Bengali or Thai digit.
fn ascii_digit(character: char) -> char {
    let value = |zero: u32| char::from_digit(u32::from(character).checked_sub(zero)?, 10);
    [0x660, 0x6f0, 0x966, 0x9e6, 0xe50].into_iter().find_map(value).unwrap_or(character)
}

/// The plain form of a lowercase letter that Unicode does not decompose. A stroke becomes an accent.
fn spelling(letter: char) -> Option<&'static str> {
    Some(match letter {
        'ß' => "ss",
        'æ' => "ae",
        'œ' => "oe",
        'þ' => "th",
        'ð' | 'đ' => "d\u{335}",
        'ħ' => "h\u{335}",
        'ı' => "i",
        'ł' => "l\u{335}",
        'ø' => "o\u{335}",
        'ς' => "σ",
        // Arabic and Persian keyboards differ in these letters.
        'ی' | 'ى' => "ي",
        'ک' => "ك",
        'ة' => "ه",
        'ٱ' => "ا",
        // A final letter of Hebrew changes before a suffix.
        'ך' => "כ",
        'ם' => "מ",
        'ן' => "נ",
        'ף' => "פ",
        'ץ' => "צ",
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
        // The vowel and the final consonant of a Korean syllable.
        '\u{1161}'..='\u{11ff}' => Class::Mark,
        // The long vowel of kana, which belongs to no script.
        'ー' => Class::Unspaced,
        // The tatweel only stretches an Arabic word.
        '\u{640}' => Class::Ignored,
        '\u{1f1e6}'..='\u{1f1ff}' => Class::Flag,
        // Skin tones.
        '\u{1f3fb}'..='\u{1f3ff}' => Class::Ignored,
        _ if CodePointSetData::new::<DefaultIgnorableCodePoint>().contains(character) => Class::Ignored,
        _ if GeneralCategoryGroup::Mark.contains(category) => match script {
            Script::Inherited | Script::Arabic | Script::Hebrew | Script::Cyrillic => Class::Accent,
            _ => Class::Mark,
        },
        _ if !GeneralCategoryGroup::Letter.union(GeneralCategoryGroup::Number).contains(category) => {
            Class::Separator
        }
        _ => match script {
            Script::Han | Script::Hiragana | Script::Katakana | Script::Bopomofo => Class::Unspaced,
            Script::Thai | Script::Lao | Script::Khmer | Script::Myanmar => Class::Unspaced,
            Script::Hangul => Class::Hangul,
            _ => Class::Word,
        },
    }
}

impl Tokenizer for Terms {
    type TokenStream<'a> = Stream;

    fn token_stream(&mut self, text: &str) -> Stream {
        let mut tokens = Vec::<Token>::new();
        for Term { text, exact, position, bytes, .. } in Self::of(text) {
            let token = |text| Token {
                text,
                position,
                offset_from: bytes.start,
                offset_to: bytes.end,
                position_length: 1,
            };
            if tokens.last().is_some_and(|it| it.position + 1 < position) {
                tokens.push(Token { position: position - 1, ..token(GAP.into()) });
            }
            tokens.push(token(text));
            tokens.extend(exact.map(token));
        }
        Stream { rest: tokens.into_iter(), token: Token::default() }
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
            ("שָׁלוֹם كِتَـاب", "שלומ|كتاب"),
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
        assert_eq!((&*token.text, token.bytes.end), (&*"e".repeat(TERM_CHARS_MAX), 1000));
    }

    #[test]
    fn every_term_has_a_range_of_whole_characters() {
        let text = String::from_iter(('\0'..'\u{3400}').chain('\u{f900}'..'\u{10000}'));
        let tokens = Terms::of(&text);
        assert!(tokens.iter().all(|it| text.get(it.bytes.clone()).is_some_and(|it| !it.is_empty())));
        assert!(tokens.is_sorted_by(|a, b| a.position < b.position && a.bytes.end <= b.bytes.end));
    }

    #[test]
    fn a_flag_is_one_term() {
        let terms = Vec::from_iter(Terms::of("a🇩🇪🇸🇪").into_iter().map(|it| (it.text, it.bytes.end)));
        assert_eq!(terms, [("a".into(), 1), ("🇩🇪".into(), 9), ("🇸🇪".into(), 17)]);
    }
}
