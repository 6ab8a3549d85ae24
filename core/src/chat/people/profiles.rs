//! Profiles. Each field is stored in pieces, in the tree of texts.

use alloc::vec::Vec;

use crate::chat::answer::Page;
use crate::chat::ids::Person;
use crate::chat::rows::people::id_key;
use crate::chat::rows::{Claim, Tag, number_of, tenant_of};
use crate::chat::{Chat, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, Life, Source, concat};
use crate::wire::codec::Put as _;
use crate::wire::people::{PROFILE_MAX, PersonId, person_id};

/// The text of one row, and what the row adds to it.
const PIECE: usize = 240;
const PIECE_OVERHEAD: usize = 40;
/// What the largest profile takes beyond the rows of other commands.
const EXTRA_BYTES: u64 = 512;

fn stored_size(text: &[u8]) -> i64 {
    (text.len() + text.len().div_ceil(PIECE) * PIECE_OVERHEAD) as i64
}

/// The row exists from the deletion of a user until the name gets a profile again.
fn deleted_key(person: &PersonId) -> Bytes {
    id_key(Tag::Kept, person, &[0])
}

impl Chat {
    pub(super) fn profile(&self, source: &mut Source<'_>, id: &PersonId) -> [Vec<u8>; 3] {
        let mut texts = <[Vec<u8>; 3]>::default();
        source.scan(&self.forest, &concat(&[&[Tag::Profile as u8], id]), &[], &mut |place, piece| {
            let text = place.first().and_then(|field| texts.get_mut(usize::from(*field)));
            text.map(|text| text.extend_from_slice(piece)).is_some()
        });
        texts
    }

    pub(super) fn fetch_profile(&self, source: &mut Source<'_>, person: &PersonId) {
        self.profile(source, person);
        self.counts(source, Person { tenant: tenant_of(person), user: "" });
    }

    /// When a profile was last set. It is zero for one from before release 4.
    pub(super) fn profile_time(&self, source: &mut Source<'_>, person: &PersonId) -> u64 {
        number_of(&self.row_or_empty(source, &id_key(Tag::Kept, person, &[])))
    }

    pub(super) fn set_profile(
        &mut self,
        turn: Turn,
        person: Person<'_>,
        texts: [Option<&str>; 3],
    ) -> Result<(), ErrorCode> {
        if texts.iter().zip(PROFILE_MAX).any(|(text, most)| text.is_some_and(|text| text.len() > most)) {
            return Err(ErrorCode::BodyTooLarge);
        }

        let id = &person_id(person.tenant, person.user);
        let old = self.profile(&mut Source::fetched(), id);
        if texts.iter().flatten().all(|text| text.is_empty()) {
            self.check_row_space(Claim::Ordinary)?;
        } else if self.forest.is_full() {
            return Err(ErrorCode::StorageFull);
        } else {
            self.check_row_space(Claim::Bulk(EXTRA_BYTES))?;
        }

        if texts.iter().zip(&old).any(|(new, old)| new.is_some_and(|new| new.len() > old.len())) {
            self.check_people_bytes(turn, person.tenant, 1)?;
        }

        self.put_profile(id, texts);
        if turn.rules.accounts && old.iter().all(Vec::is_empty) {
            self.forest.rows.remove(&deleted_key(id));
        }
        Ok(())
    }

    pub(super) fn delete_profile(&mut self, person: &PersonId) {
        self.put_profile(person, [Some(""); 3]);
        if self.rules().accounts {
            self.forest.rows.put(&deleted_key(person), Life::ENDLESS, &[]);
        }
    }

    /// A field that is removed leaves the disk like erased text, with all its earlier versions.
    #[cold]
    fn put_profile(&mut self, person: &PersonId, texts: [Option<&str>; 3]) {
        let old = self.profile(&mut Source::fetched(), person);
        if self.rules().repairs {
            let key = id_key(Tag::Kept, person, &[]);
            if texts.iter().flatten().any(|text| !text.is_empty()) {
                self.forest.rows.put(&key, Life::ENDLESS, &self.timestamp.to_be_bytes());
            } else if texts.iter().zip(&old).all(|(new, old)| new.is_some() || old.is_empty()) {
                self.forest.rows.remove(&key);
            }
        }

        for (field, (new, old)) in (0..).zip(texts.iter().zip(&old)) {
            let Some(new) = new.map(str::as_bytes).filter(|new| new != old) else { continue };
            let mut pieces = new.chunks(PIECE);
            for number in 0..new.len().max(old.len()).div_ceil(PIECE) {
                let key = id_key(Tag::Profile, person, &[field, number as u8]);
                match pieces.next() {
                    Some(piece) => self.forest.rows.put(&key, Life::ENDLESS, piece),
                    None => self.forest.rows.remove(&key),
                }
            }

            self.add_people_bytes(tenant_of(person), stored_size(new) - stored_size(old));
            if new.is_empty() {
                self.forest.rows.drop_removed_text();
                self.forest.note_removal();
            }
        }
    }
}

pub(super) fn list(
    chat: &Chat,
    source: &mut Source<'_>,
    ids: &[u8],
    marks_deleted: bool,
    mut page: Page<'_>,
) {
    let has_all = ids.as_chunks().0.iter().all(|id| {
        let texts = chat.profile(source, id);
        let is_deleted = texts.iter().all(Vec::is_empty) && chat.row(source, &deleted_key(id)).is_some();
        page.put_with(|out| {
            texts.iter().try_for_each(|text| out.put_long(text))?;
            if marks_deleted { out.put_u8(is_deleted.into()) } else { Ok(()) }
        })
    });
    page.finish_both(!has_all, marks_deleted);
}
