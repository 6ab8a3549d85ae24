//! The format of a vault's messages.
//!
//! Invariant: a copy decrypts only with the MLS message of its entry, and only for that entry's place, author and time.

use data_encoding::BASE64;
use serde_json::{Value, json};

use super::index::{BUCKET, Bucket};
use crate::api::Text;
use crate::copies;
use crate::crypto::{Crypto, Key};
use crate::envelope::EDIT;
use crate::json::Members as _;

const KEY_LABEL: &str = "tigerchat 1 vault key";
/// A piece is padded to a multiple of this, so that its size does not reveal a short text.
const PADDING: usize = 256;
/// An item's sequence, time, flag and length.
const ITEM_HEAD: usize = 8 + 8 + 1 + 2;
/// An upper bound of the bytes that a piece needs besides its items and its room's name.
pub(super) const OVERHEAD: usize = PADDING + 40;

/// The encrypted copy of one text.
pub(crate) struct Item {
    pub(crate) seq: u64,
    pub(crate) time: u64,
    pub(crate) is_forwarded: bool,
    copy: Vec<u8>,
}

/// Items of one room and one bucket. The empty piece ends the history of a link.
#[derive(Default)]
pub(super) struct Piece {
    pub(super) room: String,
    pub(super) items: Vec<Item>,
    /// The bucket's number, which a piece without items needs.
    number: u64,
    /// Encoded lists of the audiences of the bucket's texts.
    pub(super) lines: String,
}

fn associated_data(text: &Text) -> Vec<u8> {
    let Text { room, seq, message, parent, time, author, .. } = text;
    format!("{room} {seq} {message} {parent} {time} {author}").into_bytes()
}

impl Item {
    pub(super) fn encrypt(crypto: &mut impl Crypto, key: &Key, text: &Text) -> Option<Self> {
        let plain = format!(
            "{} {} {} {} {}",
            text.identity.as_deref().unwrap_or_default(),
            u8::from(text.approved),
            text.forwarded_by.as_deref().unwrap_or_default(),
            text.audiences.join(","),
            text.body.as_ref()?
        );
        Some(Self {
            seq: text.seq,
            time: text.time.parse().ok()?,
            is_forwarded: text.forwarded_by.is_some(),
            copy: crypto.encrypt_symmetric(key, &associated_data(text), plain.as_bytes())?,
        })
    }

    pub(crate) fn decrypt(&self, crypto: &impl Crypto, room: &str, entry: &Value) -> Option<Text> {
        let parent = entry.number("parent");
        let mut text = Text {
            room: room.into(),
            seq: self.seq,
            message: if entry["kind"] == EDIT { parent } else { self.seq },
            parent,
            author: entry.text("author").into(),
            time: entry.text("time").into(),
            body: None,
            unreadable: None,
            identity: None,
            approved: false,
            forwarded_by: None,
            audiences: Vec::new(),
        };
        let plain =
            crypto.decrypt_symmetric(&copies::key(crypto, entry)?, &associated_data(&text), &self.copy)?;

        let mut fields = str::from_utf8(&plain).ok()?.splitn(5, ' ');
        let mut field = || fields.next().filter(|it| !it.is_empty()).map(String::from);
        text.identity = field();
        text.approved = field()? == "1";
        text.forwarded_by = field();
        text.audiences.extend(field().iter().flat_map(|it| it.split(',')).map(String::from));
        text.body = Some(field()?);
        Some(text)
    }

    pub(super) fn size(&self) -> usize {
        ITEM_HEAD + self.copy.len()
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

impl Piece {
    pub(super) fn new(bucket: &Bucket) -> Self {
        Self { room: bucket.room.clone(), number: bucket.number, ..Self::default() }
    }

    /// `None` for the empty piece.
    pub(super) fn bucket(&self) -> Option<Bucket> {
        match self.items.first() {
            Some(item) => Some(Bucket::of(&self.room, item.seq)),
            None if self.lines.is_empty() => None,
            None => Some(Bucket::of(&self.room, self.number.saturating_mul(BUCKET))),
        }
    }

    pub(super) fn size(&self) -> usize {
        OVERHEAD + self.room.len() + self.lines.len() + self.items.iter().map(Item::size).sum::<usize>()
    }

    /// The body of its message.
    pub(super) fn encrypt(&self, crypto: &mut impl Crypto, secret: &Key) -> Option<Value> {
        let mut plain = vec![u8::try_from(self.room.len()).ok()?];
        plain.extend(self.room.as_bytes());
        plain.push(u8::try_from(self.items.len()).ok()?);
        for item in &self.items {
            plain.extend(item.seq.to_be_bytes());
            plain.extend(item.time.to_be_bytes());
            plain.push(item.is_forwarded.into());
            plain.extend(u16::try_from(item.copy.len()).ok()?.to_be_bytes());
            plain.extend(&item.copy);
        }
        if !self.lines.is_empty() {
            plain.extend(self.number.to_be_bytes());
            plain.extend(self.lines.as_bytes());
        }
        plain.resize(plain.len().next_multiple_of(PADDING), 0);

        let key = crypto.derive(secret, KEY_LABEL);
        Some(json!({"piece": BASE64.encode(&crypto.encrypt_symmetric(&key, &[], &plain)?)}))
    }

    pub(super) fn decrypt(crypto: &impl Crypto, secret: &Key, body: &Value) -> Option<Self> {
        let plain = crypto.decrypt_symmetric(&crypto.derive(secret, KEY_LABEL), &[], &body.bytes("piece"))?;
        let rest = &mut &plain[..];

        let [length] = take(rest)?;
        let room = str::from_utf8(rest.split_off(..usize::from(length))?).ok()?.into();
        let [count] = take(rest)?;
        let mut items = Vec::new();
        for _ in 0..count {
            let seq = u64::from_be_bytes(take(rest)?);
            let time = u64::from_be_bytes(take(rest)?);
            let is_forwarded = take(rest)? != [0];
            let length = u16::from_be_bytes(take(rest)?);
            items.push(Item { seq, time, is_forwarded, copy: rest.split_off(..usize::from(length))?.into() });
        }

        let number = take(rest).map_or(0, u64::from_be_bytes);
        let lines = str::from_utf8(rest).ok()?.trim_end_matches('\0').into();
        Some(Self { room, items, number, lines })
    }
}
