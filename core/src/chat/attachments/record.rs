//! A shard's record of its store, and the lists from which edges and operators judge a store.
//!
//! Invariant: the record changes only for a sender that knows its current value, so of two edges only the first sets it.

use alloc::vec::Vec;

use zerocopy::{FromBytes as _, IntoBytes as _};

use crate::chat::answer::begin;
use crate::chat::ids::MessageId;
use crate::chat::rows::attachments::{Attachment, AttachmentIndex, id_of};
use crate::chat::rows::packed::Packed as _;
use crate::chat::rows::{Claim, Tag, message_of, tenant_of};
use crate::chat::{Chat, Done, Turn};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::Blocks;
use crate::store::rows::{Life, Source, concat};
use crate::wire::codec::Put as _;
use crate::wire::stores::{ListedAttachment, ObjectName, RecordChange, StoreRecord};

const RECORD_KEY: &[u8] = &[Tag::Store as u8];
/// The objects by which an edge recognizes a store that is not recorded yet, and the rows that they are chosen from.
const SAMPLES_MAX: usize = 8;
const CANDIDATES_MAX: usize = 32;
/// The attachments in a page.
const LISTED_MAX: usize = 64;

impl Chat {
    #[doc(hidden)]
    pub fn has_attachments(&self, blocks: &mut dyn Blocks) -> bool {
        self.has_rows()
            && !self.first_rows(&mut Source::new(blocks), &[Tag::Attachment as u8], &[], 1).is_empty()
    }

    pub(in crate::chat) fn store_record(&self, source: &mut Source<'_>) -> StoreRecord {
        StoreRecord::read_from_bytes(&self.row_or_empty(source, RECORD_KEY)).unwrap_or_default()
    }

    pub(super) fn record_store(&mut self, turn: Turn, change: &RecordChange) -> Done {
        if ![change.old, change.new].contains(&self.store_record(&mut Source::fetched())) {
            return Err(turn.refused(ErrorCode::ExpectationFailed));
        }
        self.check_row_space(Claim::Reserve).map_err(|error| turn.refused(error))?;

        self.forest.rows.put(RECORD_KEY, Life::ENDLESS, change.new.as_bytes());
        Ok(turn.outcome())
    }

    /// It reads no summary, which could take a block for each message of a page.
    fn serves_files(&self, source: &mut Source<'_>, message: MessageId) -> bool {
        self.is_retained(message) && !self.is_detached(source, message)
    }

    /// The record, followed while it is not set by the names of some objects that the store should have.
    pub(super) fn describe_store(&self, source: &mut Source<'_>) -> Vec<u8> {
        let record = self.store_record(source);
        let mut description = record.as_bytes().to_vec();
        if record.is_set() {
            return description;
        }

        let mut served = Vec::new();
        let mut ended = Vec::new();
        for (key, value) in self.first_rows(source, &[Tag::Attached as u8], &[], CANDIDATES_MAX) {
            let list = if self.serves_files(source, message_of(&key)) { &mut served } else { &mut ended };
            list.push(ObjectName::new(AttachmentIndex::unpack(&value).tenant, id_of(&key)));
        }

        // The object of an attachment that has ended may be gone already, so it is weaker evidence.
        let mut samples = if served.is_empty() { ended } else { served };
        samples.truncate(SAMPLES_MAX);
        description.extend_from_slice(samples.as_bytes());
        description
    }
}

/// Lists the attachments, and then the due times, which outlast an attachment that is to be removed once more.
#[cold]
pub(in crate::chat) fn list(
    chat: &Chat,
    cursor: &[u8],
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let source = &mut Source::new(blocks);
    let lists_due = cursor.first() == Some(&(Tag::Due as u8));
    let tag = if lists_due { Tag::Due } else { Tag::Attachment } as u8;
    let rows = chat.first_rows(source, &[tag], cursor.get(1..).unwrap_or_default(), LISTED_MAX + 1);
    let next = match rows.get(LISTED_MAX) {
        Some((key, _)) => concat(&[&[tag], key]),
        None if lists_due => concat(&[]),
        None => concat(&[&[Tag::Due as u8]]),
    };

    let mut listed = Vec::new();
    for (key, value) in rows.iter().take(LISTED_MAX) {
        let tenant = if lists_due { AttachmentIndex::unpack(value).tenant } else { tenant_of(key) };
        let attachment = (!lists_due).then(|| Attachment::unpack(value));
        let is_served = attachment
            .is_some_and(|it| !it.is_unused() && !it.is_removed() && chat.serves_files(source, it.message()));

        // No sweep here removes its object, so the row must not hide that the other shard has lost it.
        if !is_served && !chat.has_bucket_of(tenant, &id_of(key)) {
            continue;
        }

        listed.push(ListedAttachment {
            name: ObjectName::new(tenant, id_of(key)),
            is_served: is_served.into(),
            is_unused: attachment.is_some_and(|it| it.is_unused() && !it.is_removed()).into(),
        });
    }
    let record = chat.store_record(source);
    source.check()?;

    if let Some(mut page) = begin(chat, None, None, answer) {
        for part in [&next[..], record.as_bytes(), listed.as_bytes()] {
            page.put_with(|out| out.put_long(part));
        }
        page.finish_both(false, chat.has_ranges());
    }
    Ok(())
}
