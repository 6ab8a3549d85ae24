use super::*;

/// A query, a text, and the highlights with `|` between them. There are none if the text does not match.
type Case = [&'static str; 3];

pub(crate) const CASES: [&[Case]; 5] = [SYNTAX, FORMS, KEYBOARDS, UNSPACED_PREFIXES, SYMBOLS];

const SYNTAX: &[Case] = &[
    ["fox RED", "A red fox, a Red hen", "red|fox|Red"],
    ["fox cat", "A red fox", ""],
    ["\"red fox\" fox", "red, fox; fox red", "red, fox|fox"],
    ["“fox red”", "A red fox", ""],
    ["a \"red fox", "a red hen fox", ""],
    ["re* -fox", "Résumé of a fox", "Résumé|fox"],
    ["\"re*\"", "red", ""],
    ["re.*", "red", ""],
    ["e-mail", "mail e, E-Mail", "E-Mail"],
    ["x.pn*", "x.png", "x|png"],
    ["東京", "東。京と東京都", "東京"],
    ["京都　東", "東京都", "東京都"],
    ["a AND b:(c", "a b c", ""],
];

const FORMS: &[Case] = &[
    ["كتاب", "قرأت الكتاب وبالكتاب", "الكتاب|وبالكتاب"],
    ["المدرسة", "مدرسة", "مدرسة"],
    ["בית", "אני בבית", "בבית"],
    ["מסמך", "והמסמכים", "והמסמכים"],
    ["מנכ\"ל בית", "בבית המנכ\"ל", "בבית|המנכ|ל"],
    ["회의", "회의는 내일", "회의"],
    ["API", "API를 배포", "API"],
    ["API", "בAPI", "API"],
    ["집", "집에서는", "집"],
    ["집", "편집 집중", ""],
    ["것", "중요한것은", "것"],
    ["ㅠㅠ", "아ㅠㅠㅠ", "ㅠㅠㅠ"],
    ["kitap", "kitabı KİTAPLARIMIZDAN", "kitabı|KİTAPLARIMIZDAN"],
    ["toplanti", "toplantısındaki", "toplantısındaki"],
    ["bölge", "bölgesi", "bölgesi"],
    ["iç", "senin için içinde", "içinde"],
    ["haus", "die Häuser", "Häuser"],
    ["rechnung", "Stromrechnungen", "Stromrechnungen"],
    ["книга", "с книгой", "книгой"],
    ["driver", "the drivers", "drivers"],
    ["\"driver\"", "the drivers", ""],
    ["plane", "the plan", ""],
    ["corn", "the corner", ""],
];

const KEYBOARDS: &[Case] = &[
    ["علی کریم", "علي كريم", "علي|كريم"],
    ["1234", "١٢٣٤ ۱۲۳۴", "١٢٣٤|۱۲۳۴"],
    ["ガイド", "ｶﾞｲﾄﾞです", "ｶﾞｲﾄﾞ"],
    ["dont", "I don’t", "don’t"],
    ["don't", "dont, don’t", "dont|don’t"],
    ["ada", "Ada's", "Ada"],
];

const UNSPACED_PREFIXES: &[Case] = &[
    ["東京*", "東の京都", ""],
    ["東京*", "東京都", "東京"],
    ["東京都*", "東京の都、東京都", "東京都"],
    ["京、東京*", "京、東京", "京、東京"],
    ["งาน*", "งาม นก", ""],
    ["한구*", "한국어를", "한국"],
];

const SYMBOLS: &[Case] = &[
    ["C++", "plan C, C# or c++17", "c++"],
    ["\"C#\"", "plan C, C# or C++", "C#"],
    ["c++*", "cat c++", "c++"],
    ["c", "C++", "C++"],
    ["a+b", "a + b", "a + b"],
    ["\"bán\"", "bàn ban BA\u{301}N", "BA\u{301}N"],
    ["\"đi bán\"", "di bán, đi bán", "đi bán"],
    ["\"İzmir\"", "izmir", "izmir"],
    ["bán", "bàn", "bàn"],
    ["\"ban\"", "bàn", "bàn"],
];

fn found(query: &str, text: &str) -> String {
    let ranges = Query::parse(query).find(&Text::new(text, &Rules::default()));
    Vec::from_iter(ranges.into_iter().flatten().map(|it| &text[it])).join("|")
}

fn check(cases: &[Case]) {
    let wrong =
        Vec::from_iter(cases.iter().filter(|[query, text, expected]| found(query, text) != *expected));
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn words_phrases_and_prefixes_match_where_they_should() {
    check(SYNTAX);
}

#[test]
fn a_word_finds_its_other_forms() {
    check(FORMS);
}

#[test]
fn the_spellings_of_other_keyboards_match() {
    check(KEYBOARDS);
}

#[test]
fn a_prefix_keeps_its_characters_in_a_row() {
    check(UNSPACED_PREFIXES);
}

#[test]
fn symbols_and_quoted_accents_must_match() {
    check(SYMBOLS);
}

#[test]
fn a_query_beyond_a_limit_is_shortened() {
    assert_eq!(Query::parse(&"語".repeat(9999)), Query::parse(&"語".repeat(64)));
    assert_eq!(Query::parse(&("a ".repeat(64) + "b")), Query::parse("a"));
    assert_eq!(Query::parse(&("a* ".repeat(8) + "b*")), Query::parse("a*"));
    assert_eq!(Query::parse("\"\" * @"), Query::default());
}

#[test]
fn any_text_finds_itself() {
    let pieces =
        Vec::from_iter("|a|İ|ki|ları|é|ŋ|ß|+|#|'|*| |½|ﷺ|ال|ة|ה|й|한|ㅠ|㈜|東|\u{301}|🇩|١".split('|'));
    for first in &pieces {
        for second in &pieces {
            for third in ["", "a", "*", "+", "東"] {
                let text = format!("{first}{second}{third}");
                assert!(Query::parse(&text).find(&Text::new(&text, &Rules::default())).is_some(), "{text}");
            }
        }
    }
}
