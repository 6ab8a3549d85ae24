//! A tenant's index: the terms, room, position, author and time of each message, and no stored text.

mod clauses;
mod order;
mod purge;
mod scan;
mod snapshot;
mod store;
#[cfg(test)]
mod tests;
mod writer;

use tantivy::schema::{
    FAST, Field, INDEXED, IndexRecordOption, STRING, Schema, TextFieldIndexing, TextOptions,
};

pub(crate) use self::order::{Order, Place};
pub(crate) use self::scan::Scan;
pub(crate) use self::snapshot::Snapshot;
pub(crate) use self::store::{Store, Stores};
pub(crate) use self::writer::{Change, Message, Progress, Writer};
use crate::cluster::Room;

/// The version of the schema and of the rules for terms. An index of another version is rebuilt.
const FORMAT: u32 = 2;
const TOKENIZER: &str = "terms";

const TEXT: Field = Field::from_field_id(0);
const ROOM: Field = Field::from_field_id(1);
const SEQ: Field = Field::from_field_id(2);
const AUTHOR: Field = Field::from_field_id(3);
const TIME: Field = Field::from_field_id(4);
const IS_OPEN: Field = Field::from_field_id(5);
const FORMS: Field = Field::from_field_id(6);
const HAS_ATTACHMENTS: Field = Field::from_field_id(7);

fn schema() -> Schema {
    let terms = TextFieldIndexing::default().set_tokenizer(TOKENIZER);
    let terms = terms.set_index_option(IndexRecordOption::WithFreqsAndPositions);
    let mut schema = Schema::builder();
    let fields = [
        schema.add_text_field("text", TextOptions::default().set_indexing_options(terms)),
        schema.add_text_field("room", STRING | FAST),
        schema.add_u64_field("seq", INDEXED | FAST),
        schema.add_text_field("author", STRING),
        schema.add_u64_field("time", FAST),
        schema.add_bool_field("is_open", FAST),
        schema.add_text_field("forms", STRING),
        schema.add_bool_field("has_attachments", INDEXED),
    ];
    assert_eq!(fields, [TEXT, ROOM, SEQ, AUTHOR, TIME, IS_OPEN, FORMS, HAS_ATTACHMENTS]);
    schema.build()
}

fn room_term(room: &Room) -> String {
    format!("{} {}", room.name, room.epoch)
}

fn parse_room_term(term: &[u8]) -> Option<Room> {
    let (name, epoch) = str::from_utf8(term).ok()?.rsplit_once(' ')?;
    Some(Room { name: name.into(), epoch: epoch.parse().ok()? })
}
