//! The first spelling of each emoji on a message. Matrix counts keys apart that differ only by variation selectors.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::Context;
use crate::keys::digest;
use crate::store::ordered;
use crate::text::{SELECTORS, plain_emoji};

impl Context {
    /// Returns the spelling that the message has, and keeps this spelling if it is the first.
    pub(crate) fn settle_spelling(&self, message: u64, emoji: &str) -> String {
        let mut spelling = plain_emoji(emoji);
        let key = format!("{}/{}", ordered(message), ordered(digest(&[&spelling])));

        // The database has no text, so a row has only the selectors and their offsets.
        let table = self.table::<Vec<(usize, char)>>("spellings");
        let Some(selectors) = table.get(&key) else {
            table.put(&key, &emoji.char_indices().filter(|it| SELECTORS.contains(&it.1)).collect());
            return emoji.into();
        };

        for (offset, selector) in selectors {
            if spelling.is_char_boundary(offset) {
                spelling.insert(offset, selector);
            }
        }
        spelling
    }
}
