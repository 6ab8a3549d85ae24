//! Changes to an index.
//!
//! Invariant: a commit holds the effects of exactly the items before its cursor.

use std::ops::Bound;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs};

use serde::{Deserialize, Serialize};
use tantivy::directory::MmapDirectory;
use tantivy::indexer::IndexWriterOptions;
use tantivy::query::{AllQuery, BooleanQuery, Query, RangeQuery, TermQuery};
use tantivy::schema::IndexRecordOption;
use tantivy::{Index, IndexReader, IndexSettings, IndexWriter, ReloadPolicy, Result, TantivyDocument, Term};

use super::purge::{PurgePolicy, needs_merge};
use super::{
    AUTHOR, FORMAT, FORMS, HAS_ATTACHMENTS, IS_OPEN, ROOM, SEQ, Snapshot, TEXT, TIME, TOKENIZER, room_term,
    schema,
};
use crate::cluster::{Identity, Room};
use crate::text::{Content, Rules, Terms, Text};

const BUFFER_BYTES: usize = 64 << 20;

#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) seq: u64,
    pub(crate) time: u64,
    pub(crate) author: String,
    pub(crate) content: Content,
    /// Its room admits users who are no members.
    pub(crate) is_open: bool,
}

#[derive(Debug)]
pub(crate) enum Change {
    Add(Room, Message),
    Remove(Room, u64),
    RemoveBefore(Room, u64),
    RemoveRoom(Room),
    RemoveAll,
}

/// How far the index has followed the change stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Progress {
    /// The reader of the stream, whose tenant and rights decide what it has.
    pub(crate) reader: Option<Identity>,
    pub(crate) rules: Rules,
    pub(crate) cursor: Option<String>,
    /// It has reached the end of the stream at least once.
    pub(crate) is_complete: bool,
}

/// An index as of its last commit.
struct Opened {
    directory: MmapDirectory,
    index: Index,
    progress: Progress,
}

pub(crate) struct Writer {
    directory: MmapDirectory,
    index: Index,
    purge: Duration,
    /// Absent while the index is idle, so that many small tenants are cheap.
    threads: Option<IndexWriter>,
    /// Changes wait for a commit.
    has_changes: bool,
    reader: IndexReader,
    progress: Progress,
    snapshot: Option<Arc<Snapshot>>,
}

impl Writer {
    /// An index that is damaged, or of another format, is replaced by an empty one.
    pub(super) fn open(folder: &Path, purge: Duration) -> Result<Self> {
        let Opened { directory, index, progress } = match load(folder) {
            Some(found) => found,
            None => {
                if folder.exists() {
                    tracing::warn!(folder = %folder.display(), "replacing an index that cannot be used");
                    fs::remove_dir_all(folder)?;
                }
                fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;

                let directory = MmapDirectory::open(folder)?;
                let index = Index::create(directory.clone(), schema(), IndexSettings::default())?;
                Opened { directory, index, progress: Progress::default() }
            }
        };
        index.tokenizers().register(TOKENIZER, Terms::default());
        let reader = index.reader_builder().reload_policy(ReloadPolicy::Manual).try_into()?;
        let mut this = Self {
            directory,
            index,
            purge,
            threads: None,
            has_changes: false,
            reader,
            progress,
            snapshot: None,
        };
        match this.commit() {
            Ok(_) => Ok(this),
            Err(error) => {
                this.close();
                Err(error)
            }
        }
    }

    /// Drops what is not committed. It waits for the merges, which would write beside the next writer.
    pub(super) fn close(mut self) {
        if let Err(error) = self.stop_threads() {
            tracing::debug!(%error, "the index was closed after a failure");
        }
    }

    pub(crate) fn progress(&self) -> Progress {
        self.progress.clone()
    }

    /// Starts the threads if they are stopped.
    fn threads(&mut self) -> Result<&mut IndexWriter> {
        if self.threads.is_none() {
            // A second thread merges small segments while a large one is rewritten.
            let options =
                IndexWriterOptions::builder().memory_budget_per_thread(BUFFER_BYTES).num_merge_threads(2);
            let writer = self.threads.insert(self.index.writer_with_options(options.build())?);
            // A crash can leave a file with a name that the next commit needs.
            writer.garbage_collect_files().wait()?;
            writer.set_merge_policy(Box::new(PurgePolicy::new(
                self.purge,
                &self.index.searchable_segment_metas()?,
            )));
        }
        Ok(self.threads.as_mut().expect("they were started"))
    }

    fn stop_threads(&mut self) -> Result<()> {
        self.threads.take().map_or(Ok(()), IndexWriter::wait_merging_threads)
    }

    pub(crate) fn apply(&mut self, changes: Vec<Change>, progress: Progress) -> Result<()> {
        if self.threads.is_none() && !changes.is_empty() {
            // The first operation gets the stamp of the last commit, so a merge could take a removal for committed.
            self.write_commit()?;
        }

        for change in changes {
            self.has_changes = true;
            let writer = self.threads()?;
            match change {
                Change::Add(room, message) => writer.add_document(document(&room, &message, &progress.rules)),
                Change::Remove(room, seq) => remove(writer, &room, exactly(Term::from_field_u64(SEQ, seq))),
                Change::RemoveBefore(room, first) => {
                    let first = Bound::Excluded(Term::from_field_u64(SEQ, first));
                    remove(writer, &room, Box::new(RangeQuery::new(Bound::Unbounded, first)))
                }
                Change::RemoveRoom(room) => writer.delete_query(in_room(&room)),
                Change::RemoveAll => writer.delete_query(Box::new(AllQuery)),
            }?;
        }
        self.progress = progress;
        Ok(())
    }

    fn write_commit(&mut self) -> Result<()> {
        let payload = serde_json::to_string(&(FORMAT, &self.progress))?;
        let mut commit = self.threads()?.prepare_commit()?;
        commit.set_payload(&payload);
        commit.commit().map(drop)
    }

    pub(crate) fn commit(&mut self) -> Result<Arc<Snapshot>> {
        self.write_commit()?;
        // The threads stay after a change, because more are likely to follow, and while a merge is due.
        if !std::mem::take(&mut self.has_changes) && !needs_merge(&self.index.searchable_segment_metas()?) {
            self.stop_threads()?;
        }

        self.reader.reload()?;
        let snapshot = Snapshot::new(self.reader.searcher(), &self.progress, self.snapshot.as_deref())?;
        Ok(self.snapshot.insert(Arc::new(snapshot)).clone())
    }

    /// Deletes the files that no snapshot uses any more.
    pub(crate) fn collect_garbage(&mut self) -> Result<()> {
        let was_idle = self.threads.is_none();
        self.threads()?.garbage_collect_files().wait()?;
        // The directory remembers each file that it has ever mapped. Only this call drops the unused entries.
        self.directory.get_cache_info();
        if was_idle { self.stop_threads() } else { Ok(()) }
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Writer").field("progress", &self.progress).finish_non_exhaustive()
    }
}

fn load(folder: &Path) -> Option<Opened> {
    let directory = MmapDirectory::open(folder).ok()?;
    let index = Index::open(directory.clone()).ok()?;
    let (format, progress): (u32, _) = serde_json::from_str(&index.load_metas().ok()?.payload?).ok()?;
    let is_intact = || {
        let opens = |it| tantivy::SegmentReader::open(it).is_ok();
        Some(
            index.validate_checksum().ok()?.is_empty() && index.searchable_segments().ok()?.iter().all(opens),
        )
    };
    (format == FORMAT && index.schema() == schema() && is_intact()?).then_some(Opened {
        directory,
        index,
        progress,
    })
}

fn document(room: &Room, message: &Message, rules: &Rules) -> TantivyDocument {
    let mut document = TantivyDocument::new();
    document.add_text(TEXT, &message.content.text);
    for key in Text::new(&message.content.text, rules).into_keys_of_forms() {
        document.add_text(FORMS, key);
    }
    document.add_bool(HAS_ATTACHMENTS, message.content.has_attachments);
    document.add_text(ROOM, room_term(room));
    document.add_u64(SEQ, message.seq);
    document.add_text(AUTHOR, &message.author);
    document.add_u64(TIME, message.time);
    document.add_bool(IS_OPEN, message.is_open);
    document
}

fn remove(writer: &IndexWriter, room: &Room, positions: Box<dyn Query>) -> Result<u64> {
    writer.delete_query(Box::new(BooleanQuery::intersection(vec![in_room(room), positions])))
}

fn in_room(room: &Room) -> Box<dyn Query> {
    exactly(Term::from_field_text(ROOM, &room_term(room)))
}

fn exactly(term: Term) -> Box<dyn Query> {
    Box::new(TermQuery::new(term, IndexRecordOption::Basic))
}
