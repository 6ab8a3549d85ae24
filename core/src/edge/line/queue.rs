//! The lines of one connection that wait to be executed.

use alloc::vec::Vec;

/// Bytes of a line's length prefix.
const PREFIX: usize = 4;

/// Length-prefixed lines in one allocation, which is freed when the last line is removed.
#[derive(Debug, Default)]
pub(in crate::edge) struct LineQueue {
    bytes: Vec<u8>,
    head: usize,
}

impl LineQueue {
    pub(in crate::edge) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Bytes held, including prefixes.
    pub(super) fn size(&self) -> usize {
        self.bytes.len() - self.head
    }

    pub(super) fn push(&mut self, line: &[u8]) {
        if self.head > self.size() {
            self.bytes.drain(..core::mem::take(&mut self.head));
        }
        self.bytes.extend(u32::try_from(line.len()).expect("within the frame limit").to_le_bytes());
        self.bytes.extend_from_slice(line);
    }

    pub(super) fn front(&self) -> Option<&[u8]> {
        let (len, rest) = self.bytes[self.head..].split_first_chunk::<PREFIX>()?;
        Some(&rest[..u32::from_le_bytes(*len) as usize])
    }

    pub(super) fn pop(&mut self) {
        self.head += self.front().map_or(0, |line| PREFIX + line.len());
        if self.size() == 0 {
            *self = Self::default();
        }
    }
}
