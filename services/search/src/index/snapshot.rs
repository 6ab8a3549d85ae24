//! One commit of an index.

use std::sync::Arc;

use tantivy::{Result, Searcher, SegmentReader, TantivyError};

use super::{Progress, parse_room_term};
use crate::cluster::Room;
use crate::text::Rules;

#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(super) searcher: Searcher,
    /// For each segment, its rooms by their numbers in its column.
    rooms: Vec<Arc<[Room]>>,
    pub(crate) is_complete: bool,
    pub(crate) rules: Rules,
}

impl Snapshot {
    pub(super) fn new(searcher: Searcher, progress: &Progress, previous: Option<&Self>) -> Result<Self> {
        let rooms = |segment: &SegmentReader| {
            let known =
                previous.and_then(|it| it.segments().find(|it| it.0.segment_id() == segment.segment_id()));
            known.map_or_else(|| read_rooms(segment), |it| Ok(it.1.clone()))
        };
        let rooms = searcher.segment_readers().iter().map(rooms).collect::<Result<_>>()?;
        Ok(Self { searcher, rooms, is_complete: progress.is_complete, rules: progress.rules.clone() })
    }

    pub(super) fn segments(&self) -> impl Iterator<Item = (&SegmentReader, &Arc<[Room]>)> {
        self.searcher.segment_readers().iter().zip(&self.rooms)
    }

    pub(crate) fn messages(&self) -> u64 {
        self.searcher.num_docs()
    }

    pub(crate) fn removed(&self) -> u64 {
        self.segments().map(|it| u64::from(it.0.num_deleted_docs())).sum()
    }
}

fn read_rooms(segment: &SegmentReader) -> Result<Arc<[Room]>> {
    let column = segment.fast_fields().str("room")?.ok_or_else(damaged)?;
    let (mut terms, mut rooms) = (column.dictionary().stream()?, Vec::new());
    while terms.advance() {
        rooms.push(parse_room_term(terms.key()).ok_or_else(damaged)?);
    }
    Ok(rooms.into())
}

pub(super) fn damaged() -> TantivyError {
    TantivyError::SchemaError("expected a room for each message".into())
}
