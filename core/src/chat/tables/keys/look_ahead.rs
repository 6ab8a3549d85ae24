//! Cache prefetching for the deduplication table. It affects only timing.
//!
//! The table is so large that most prefetches also miss the TLB. Page walks can overlap only if their instructions are
//! close together, so each stage computes all of its hashes before it prefetches.

use super::Dedup;
use crate::chat::tables::{KeyRow, Row as _, name_tag};
use crate::prefetch::{AHEAD, prefetch};
use crate::store::forest::Forest;
use crate::wire::chat::Publish;

impl Dedup {
    /// Prefetches what the lookup and the insertion of these publishes' keys will touch.
    pub(crate) fn look_ahead(&self, publishes: &[Option<&Publish<'_>>; AHEAD]) {
        let author_hashes = publishes.map(|it| it.map(|it| self.author_hash(it.tenant, it.user.as_bytes())));
        author_hashes.iter().flatten().for_each(|hash| self.author_index.prefetch(*hash));

        let slots = author_hashes.map(|hash| self.author_index.guess(hash?));
        let authors = || slots.iter().flatten().map(|slot| &self.authors[*slot as usize]);
        authors().for_each(prefetch);

        let key_hashes: [Option<u32>; AHEAD] = core::array::from_fn(|at| {
            let publish = publishes[at]?;
            Some(self.hash(name_tag(publish.room), slots[at]?, &publish.key.0))
        });
        key_hashes.iter().flatten().for_each(|hash| self.index.prefetch(*hash));

        // A new key is linked to its author's newest key.
        authors().for_each(|author| self.prefetch_links(author.last));
    }

    /// Prefetches what the eviction for this author's next publish would touch.
    pub(super) fn prefetch_eviction(&self, forest: &Forest, author: u32) {
        if self.authors[author as usize].keys >= self.share {
            self.prefetch_oldest(forest, author);
        } else if self.len() == self.limit {
            self.prefetch_oldest(forest, self.by_age.oldest());

            // An eviction lifts an author by at most one level, so each level prefetches what the one above it reads.
            self.by_age.level(1).for_each(|next| self.prefetch_links(self.authors[next as usize].first));
            self.by_age.level(2).for_each(|later| prefetch(&self.authors[later as usize]));
        }
    }

    fn prefetch_oldest(&self, forest: &Forest, author: u32) {
        let slot = self.oldest(author);
        let links = &self.links[slot as usize];

        prefetch(KeyRow::at(forest, slot));
        self.index.prefetch(links.hash);
        self.prefetch_links(links.left);
    }

    /// Does nothing for [`super::NONE`].
    fn prefetch_links(&self, slot: u32) {
        if let Some(links) = self.links.get(slot as usize) {
            prefetch(links);
        }
    }
}
