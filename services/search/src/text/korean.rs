//! Korean words of one syllable. Longer words are matched by their syllables anywhere, but a single syllable is part
//! of too many other words.

use icu_normalizer::ComposingNormalizerBorrowed;

use super::terms::{Class, Term};

/// The particles and the forms of the copula that follow a noun.
const PARTICLES: &str = "들 은 는 이 가 을 를 의 에 에서 에게 께 한테 으로 로 과 와 랑 하고 도 만 나 요 야 부터 까지 \
    보다 처럼 만큼 마다 밖에 조차 인 일 인데 입니다 예요 였다 이다 이며 이고 이라 이라고 이라는 이지만 이었다";
const PARTICLE_SYLLABLES_MAX: usize = 6;
/// Dependent nouns, which are often written without the space before them.
const DEPENDENT_NOUNS: [char; 4] = ['것', '수', '때', '뿐'];
/// The final consonants ㄴ and ㄹ, with which a verb ends before a noun.
const MODIFIER_ENDINGS: [char; 2] = ['\u{11ab}', '\u{11af}'];

/// Whether the syllable `terms[at]` begins a word, and only particles follow it there.
pub(super) fn is_word(terms: &[Term], at: usize) -> bool {
    let is_joined =
        |pair: &&[Term]| pair.iter().all(|it| it.class == Class::Hangul) && pair[0].touches(&pair[1]);
    let previous = terms[..=at].windows(2).next_back().filter(is_joined).map(|pair| &pair[0]);
    let composer = ComposingNormalizerBorrowed::new_nfc();
    let is_dependent = || composer.normalize(&terms[at].text).starts_with(DEPENDENT_NOUNS);
    if !previous.is_none_or(|it| it.text.ends_with(MODIFIER_ENDINGS) && is_dependent()) {
        return false;
    }

    let following = terms[at..].windows(2).take_while(is_joined).take(PARTICLE_SYLLABLES_MAX);
    are_particles(&composer.normalize(&String::from_iter(following.map(|pair| &*pair[1].text))))
}

fn are_particles(text: &str) -> bool {
    text.is_empty() || PARTICLES.split(' ').filter_map(|it| text.strip_prefix(it)).any(are_particles)
}
