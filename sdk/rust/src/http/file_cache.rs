//! The checked files that a client keeps in memory, by their digests.
//!
//! Invariant: the cache grants no access. A download uses it only after the server has agreed.

use std::collections::VecDeque;
use std::sync::Arc;

use tigerchat_protocol::client::Output;

use crate::{Attachment, EntryKind, State, Update};

const BYTES_MAX: usize = 64 << 20;
const FILES_MAX: usize = 1_000;

/// A file, with the attachment under which it was last read.
struct CachedFile {
    seq: u64,
    id: String,
    sha256: String,
    content: Arc<[u8]>,
}

#[derive(Default)]
pub(crate) struct FileCache {
    /// The least recently used is the first.
    files: VecDeque<CachedFile>,
    is_closed: bool,
}

impl FileCache {
    pub(super) fn get(&self, file: &Attachment) -> Option<Arc<[u8]>> {
        let kept =
            self.files.iter().find(|it| it.sha256 == file.sha256 && it.content.len() as u64 == file.size);
        kept.map(|it| Arc::clone(&it.content))
    }

    pub(super) fn put(&mut self, seq: u64, file: &Attachment, content: Arc<[u8]>) {
        if self.is_closed || content.len() > BYTES_MAX {
            return;
        }
        self.files.retain(|it| it.sha256 != file.sha256);
        self.files.push_back(CachedFile { seq, id: file.id.clone(), sha256: file.sha256.clone(), content });

        let mut bytes: usize = self.files.iter().map(|it| it.content.len()).sum();
        while bytes > BYTES_MAX || self.files.len() > FILES_MAX {
            bytes -= self.files.pop_front().expect("an empty cache is within its limits").content.len();
        }
    }

    pub(super) fn remove(&mut self, id: &str) {
        self.files.retain(|it| it.id != id);
    }

    pub(crate) fn close(&mut self) {
        *self = Self { files: VecDeque::new(), is_closed: true };
    }

    /// Drops the files of an erased message, and those that an edit leaves out. An entry does not name its room, so the
    /// files at the same sequence of other rooms go too.
    pub(crate) fn observe(&mut self, output: &Output) {
        match output {
            Output::State(State::Closed(_)) => self.close(),
            Output::Room(_, Ok(Update::Entry(entry))) => {
                let changed = if entry.kind == EntryKind::Edit { entry.parent } else { entry.erased_seq() };
                let Some(seq) = changed else { return };
                let body = entry.body.as_ref().map_or("", |body| body.as_str());
                self.files.retain(|it| it.seq != seq || body.contains(&it.id));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Failure;

    #[test]
    fn the_least_recently_used_file_goes_first_and_all_go_with_the_client() {
        let content: Arc<[u8]> = vec![0; BYTES_MAX / 2].into();
        let files: [Attachment; 3] = ["a", "b", "c"].map(|id| {
            let file = json!({"id": id, "name": "", "type": "", "size": content.len(), "sha256": id});
            serde_json::from_value(file).unwrap()
        });
        let mut cache = FileCache::default();
        for at in [0, 1, 0, 2] {
            cache.put(1, &files[at], Arc::clone(&content));
        }
        assert_eq!(files.each_ref().map(|file| cache.get(file).is_some()), [true, false, true]);

        cache.observe(&Output::State(State::Closed(Failure::Closed)));
        assert_eq!(Arc::strong_count(&content), 1);
    }
}
