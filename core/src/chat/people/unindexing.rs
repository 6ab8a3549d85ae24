//! The removal of an erased user from the [author index](crate::chat::rows::authors).
//!
//! Invariant: a row gives up only positions that the same op has read, and that have no text of its author (I130). A
//! command that is late, repeated or from before a fork therefore cannot hide an entry from the next deletion.

use crate::chat::history::budget::BlockBudget;
use crate::chat::ids::{AuthorId, MessageId, Person, Position, RoomId};
use crate::chat::rows::Claim;
use crate::chat::rows::authors::{IndexWriter, author_id, author_key, has_text, titled_key};
use crate::chat::rows::packed::{Packed as _, packed};
use crate::chat::tables::{self, number, records};
use crate::chat::{Chat, history};
use crate::errors::ErrorCode;
use crate::machine::Unanswered;
use crate::store::history::reader::{Blocks, Direction, Page};
use crate::store::rows::{Bytes, RowTable, Source, concat};
use crate::wire::people::person_id;
use crate::wire::rooms::Subject;

/// A command reads one entry for each room that the shard can hold, up to this many. It is part of the rules of release 4.
const ENTRIES_MAX: u32 = 512;

packed! {
    /// Entries of a room among which an author has no text.
    struct TextlessRange {
        after: Position,
        last: Position,
    }
}

fn range_key(author: AuthorId, id: RoomId) -> Bytes {
    concat(&[&author_key(author, id, IndexWriter::Append)])
}

impl Chat {
    /// Whether [`Self::unindex`] has anything to do in a room.
    pub(super) fn can_unindex(
        &self,
        person: Person<'_>,
        id: RoomId,
        blocks: &mut BlockBudget<'_>,
    ) -> Result<bool, Unanswered> {
        if blocks.rows(|source| self.removable_title(source, person, id))?.is_some() {
            return Ok(true);
        }

        let author = author_id(person.tenant, person.user);
        let Some(last) = blocks.rows(|source| self.last_indexed(source, author, id))? else {
            return Ok(false);
        };
        Ok(self.skip_textless(author, id.at(last), 1, blocks)? < last)
    }

    /// The key of a user's row as the setter of a room's texts, unless the room keeps those.
    fn removable_title(&self, source: &mut Source<'_>, person: Person<'_>, id: RoomId) -> Option<Bytes> {
        let key = titled_key(&person_id(person.tenant, person.user), id);
        (self.row(source, &key).is_some() && !self.details(id).has(tables::IMMUTABLE)).then_some(key)
    }

    /// Goes back from `last` over up to `limit` entries without text of an author. Returns the position before them.
    fn skip_textless(
        &self,
        author: AuthorId,
        last: MessageId,
        limit: u32,
        blocks: &mut dyn Blocks,
    ) -> Result<Position, Unanswered> {
        let first = self.first_uncut(last.room).0;
        let mut at = last.position.0;
        let mut entries = Page::new(number(&self.forest, last.room), at, Direction::Down, limit, first, at);
        history::read(self, &mut entries, blocks, |record| {
            let entry = records::event(&self.forest, record)?;
            // Users whose ids collide share their rows, so the ids are compared, and not the names.
            let is_textless = author_id(entry.tenant, entry.author) != author || !has_text(&entry);
            at -= u64::from(is_textless);
            Ok(is_textless)
        })?;
        Ok(Position(at))
    }

    /// Fetches the rows that [`Self::unindex`] reads, and finds the entries that it may give up.
    #[cold]
    pub(in crate::chat) fn fetch_unindexing(
        &mut self,
        Subject { tenant, user, .. }: Subject<'_>,
        id: RoomId,
        blocks: &mut dyn Blocks,
        rows: &mut RowTable,
    ) -> Result<(), Unanswered> {
        let author = author_id(tenant, user);
        let source = &mut Source::fetching(blocks, rows);
        self.removable_title(source, Person { tenant, user }, id);
        let last = self.last_indexed(source, author, id).unwrap_or(Position::NONE);
        source.check()?;

        let after = self.skip_textless(author, id.at(last), self.limits.rooms.min(ENTRIES_MAX), blocks)?;
        self.prefetched.textless.insert(range_key(author, id), TextlessRange { after, last }.pack());
        Ok(())
    }

    /// Does one step of removing a user's rows in a room. The caller then clears the texts that the user has set there.
    pub(super) fn unindex(&mut self, Subject { tenant, room, user }: Subject<'_>) -> Result<(), ErrorCode> {
        let id = self.rooms.find(&self.forest, tenant, room).filter(|_| self.indexes_authors_of(tenant));
        let Some(id) = id else { return Ok(()) };
        self.check_row_space(Claim::Reserve)?;

        let author = author_id(tenant, user);
        let Some(range) = self.prefetched.textless.get(&range_key(author, id)) else {
            // The room is new, or the entry had no fetch. The edge repeats the command.
            self.forest.rows.require_fetches();
            return Ok(());
        };
        let range = TextlessRange::unpack(range);

        let source = &mut Source::fetched();
        if let Some(key) = self.removable_title(source, Person { tenant, user }, id) {
            self.forest.rows.remove(&key);
        }
        // An earlier command of the entry may have added a text.
        if self.last_indexed(source, author, id) == Some(range.last) && range.after < range.last {
            self.lower_index(author, id.at(range.after));
        }
        Ok(())
    }
}
