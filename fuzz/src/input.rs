//! Structured fuzz input, decoded with `arbitrary`.
//!
//! Invariant: the layouts do not change, because the inputs in `fuzz/corpus` would lose their meaning. Numbers are
//! little-endian, a `bool` is the lowest bit of a byte, and a tuple is its fields in order.

use arbitrary::{Arbitrary, Result, Unstructured};

/// The next value. Bytes beyond the end of the input are zero.
pub(crate) fn take<'a, T: Arbitrary<'a>>(input: &mut Unstructured<'a>) -> T {
    input.arbitrary().expect("any bytes decode as a value of a fixed size")
}

/// The input as a list of values of a fixed size. An incomplete last one is ignored.
pub(crate) fn list<'a, T: Arbitrary<'a>>(bytes: &'a [u8]) -> impl Iterator<Item = T> {
    let (mut input, (size, _)) = (Unstructured::new(bytes), T::size_hint(0));
    std::iter::from_fn(move || (input.len() >= size).then(|| take(&mut input)))
}

/// An index below `bound`. Unlike [`Unstructured::choose_index`] it always takes one byte, so that the rest of the
/// input keeps its meaning when the bound changes.
pub(crate) fn below(input: &mut Unstructured<'_>, bound: usize) -> usize {
    usize::from(take::<u8>(input)) % bound.max(1)
}

/// Up to 255 bytes, after their length.
pub(crate) struct Chunk<'a> {
    /// The length as given. The end of the input may cut `bytes` short.
    pub(crate) len: u8,
    pub(crate) bytes: &'a [u8],
}

impl<'a> Arbitrary<'a> for Chunk<'a> {
    fn arbitrary(input: &mut Unstructured<'a>) -> Result<Self> {
        let len: u8 = input.arbitrary()?;
        Ok(Self { len, bytes: input.bytes(input.len().min(len.into()))? })
    }
}

/// A number relative to a plausible one.
pub(crate) enum Near {
    Same,
    /// Up to four less or more.
    Close(u8),
    Zero,
    Max,
}

impl Arbitrary<'_> for Near {
    fn arbitrary(input: &mut Unstructured<'_>) -> Result<Self> {
        Ok(match input.arbitrary::<u8>()? {
            0..=180 => Self::Same,
            by @ 181..=240 => Self::Close(by % 9),
            241..=253 => Self::Zero,
            _ => Self::Max,
        })
    }
}

/// A value near `number`, or occasionally far from it.
pub(crate) fn near(input: &mut Unstructured<'_>, number: u64) -> u64 {
    match take(input) {
        Near::Same => number,
        Near::Close(by) => number.saturating_add(by.into()).saturating_sub(4),
        Near::Zero => 0,
        Near::Max => u64::MAX,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new version of `arbitrary` may decode differently.
    #[test]
    fn input_layouts_match_the_corpus() {
        let edits: Vec<(u8, u16, bool)> = list(&[1, 2, 3, 5, 6, 7, 8, 10, 11]).collect();
        assert_eq!(edits, [(1, 0x0302, true), (6, 0x0807, false)]);
        let input = &mut Unstructured::new(&[9, 9, 190, 3, 7, 8]);
        assert_eq!((below(input, 1), below(input, 5), near(input, 10)), (0, 4, 7));
        let Chunk { len, bytes } = take(input);
        assert_eq!((len, bytes, take::<u8>(input)), (3, &[7, 8][..], 0));
        let head_and_rest = <(u8, [u8; 2], &[u8])>::arbitrary_take_rest(Unstructured::new(&[1, 2, 3, 4, 5]));
        assert_eq!(head_and_rest, Ok((1, [2, 3], &[4, 5][..])));
    }
}
