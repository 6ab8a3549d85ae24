//! A vector whose front can be dropped in constant time.
//!
//! Invariant: dropping the front moves no elements. A compaction trims the indexes of all its
//! inputs in one turn, and they can be tens of megabytes. The memory is freed when the vector is
//! dropped.

use alloc::vec::Vec;
use core::ops::{Deref, DerefMut, Range};

/// The remaining elements of a vector. Unlike a `VecDeque`, they are always one slice.
#[derive(Clone, Debug)]
pub struct Rest<T> {
    all: Vec<T>,
    forgotten: usize,
}

impl<T> Rest<T> {
    pub fn push(&mut self, item: T) {
        self.all.push(item);
    }

    /// Drops the first `count` elements. There must be at least that many.
    pub(super) fn forget(&mut self, count: usize) {
        self.forgotten += count;
    }

    /// Replaces the elements in the range `some` with `others`.
    pub(super) fn replace(&mut self, some: Range<usize>, others: impl IntoIterator<Item = T>) {
        self.all.splice(self.forgotten + some.start..self.forgotten + some.end, others);
    }
}

impl<T> Default for Rest<T> {
    fn default() -> Self {
        Self { all: Vec::new(), forgotten: 0 }
    }
}

impl<T> Deref for Rest<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.all[self.forgotten..]
    }
}

impl<T> DerefMut for Rest<T> {
    fn deref_mut(&mut self) -> &mut [T] {
        &mut self.all[self.forgotten..]
    }
}

/// Ignores dropped elements, which a run loaded from a checkpoint never had.
impl<T: PartialEq> PartialEq for Rest<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: Eq> Eq for Rest<T> {}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(items: &[u8]) -> Rest<u8> {
        Rest { all: items.to_vec(), forgotten: 0 }
    }

    #[test]
    fn dropping_the_front_moves_no_elements() {
        let mut rest = of(&[1, 2, 3, 4, 5, 6]);
        let place = rest[3..].as_ptr();
        rest.forget(1);
        rest.forget(2);
        assert_eq!((rest.as_ptr(), &*rest), (place, &[4, 5, 6][..]));
        rest[0] = 0;
        rest.replace(1..2, [7, 8]);
        rest.push(9);
        assert_eq!(rest, of(&[0, 7, 8, 6, 9]));
        assert_ne!(rest, of(&[0, 7, 8, 6, 8]));
    }
}
