//! The handshakes with which a device asks for missed texts, and another answers. See `docs/reference/resending-format.md`.
//!
//! Invariant: both are signed by a certified device of the entry's author, for one room.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tigerchat_protocol::names::is_user_name;

use crate::api::Text;
use crate::copies;
use crate::crypto::{Crypto, Key};
use crate::envelope::{ANSWER, ASK};
use crate::identity::{CERTIFICATE_BYTES, Credential, statement};
pub use crate::spans::{Span, Spans};

/// With this many spans, an ask is still small enough for a user who is blocked.
pub(crate) const SPANS_MAX: usize = 10;
/// The sequences of an answer are within this many entries, which is also a page of history.
pub(crate) const WINDOW: u64 = 200;
/// The bytes of an answer's copies with which it fits a handshake.
pub(crate) const COPIES_MAX: usize = 45 * PADDING;
const PADDING: usize = 256;
const BITMAP_BYTES: usize = WINDOW as usize / 8;
pub(crate) const SIGNATURE_BYTES: usize = 64;
/// Other devices supply lists, so an id must resist collisions. With a longer id, the largest text would not fit an answer.
pub(crate) const AUDIENCE_ID_BYTES: usize = 24;
const MAY_EXPIRE: u8 = 1;
const PURPOSE: &str = "resending";

/// A handshake's data. `content` begins with the type, and `group_prefix` names the room.
pub fn sign(
    crypto: &impl Crypto,
    seed: &Key,
    credential: &[u8],
    group_prefix: &str,
    content: &[u8],
) -> Vec<u8> {
    let (certificate, user) = credential.split_at(CERTIFICATE_BYTES);
    let subject = [group_prefix.as_bytes(), content, certificate].concat();
    let signature = crypto.sign(seed, &statement(PURPOSE, &String::from_utf8_lossy(user), &subject));
    [content, certificate, &signature].concat()
}

/// The content of a handshake's data, which is not verified yet.
#[must_use]
pub fn content(data: &[u8]) -> &[u8] {
    &data[..data.len().saturating_sub(CERTIFICATE_BYTES + SIGNATURE_BYTES)]
}

/// The credential of the author's device that has signed a handshake's data.
pub(crate) fn signer(crypto: &impl Crypto, author: &str, group_prefix: &str, data: &[u8]) -> Option<Vec<u8>> {
    // The server chooses the name. A blank one in `forwarded_by` would read as no mark.
    if !is_user_name(author) {
        return None;
    }

    let (signed, signature) = data.split_last_chunk::<SIGNATURE_BYTES>()?;
    let bytes = [signed.last_chunk::<CERTIFICATE_BYTES>()?, author.as_bytes()].concat();
    let credential = Credential::parse(&bytes).filter(|it| it.is_valid(crypto))?;
    let message = statement(PURPOSE, author, &[group_prefix.as_bytes(), signed].concat());
    crypto.verify(credential.key, &message, signature).then_some(bytes)
}

fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(bytes.split_off(..8)?.try_into().ok()?))
}

#[derive(Clone, Debug)]
pub struct Ask {
    /// An HPKE key that serves only this ask.
    pub key: Key,
    pub seqs: Spans,
    /// The application has ordered it in a room near its limit by number, so its answers may expire entries.
    pub may_expire: bool,
}

impl Ask {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        assert!(self.seqs.as_slice().len() <= SPANS_MAX);
        let mut bytes = [&[ASK], &self.key[..]].concat();
        for span in self.seqs.as_slice() {
            bytes.extend(span.from.to_be_bytes());
            bytes.extend(span.to.to_be_bytes());
        }
        bytes.extend(self.may_expire.then_some(MAY_EXPIRE));
        bytes
    }

    #[must_use]
    pub fn decode(content: &[u8]) -> Option<Self> {
        let (key, mut rest) = content.strip_prefix(&[ASK])?.split_first_chunk()?;
        let mut seqs = Spans::default();
        for _ in 0..SPANS_MAX.min(rest.len() / size_of::<Span>()) {
            seqs.insert(Span { from: take_number(&mut rest)?, to: take_number(&mut rest)? });
        }

        let may_expire = rest == [MAY_EXPIRE];
        (may_expire || rest.is_empty()).then_some(Self { key: *key, seqs, may_expire })
    }
}

#[derive(Clone, Debug)]
pub struct Answer {
    /// The key of the ask.
    pub key: Key,
    /// The signer's identity has written each of the texts.
    pub is_by_author: bool,
    /// Other devices see these, and need not supply them again.
    pub seqs: Spans,
    /// From [`encrypt_copies`], with a copy for each sequence in order. The lists of their audiences may follow.
    pub copies: Vec<u8>,
}

impl Answer {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let first = self.seqs.numbers().next().expect("it has a text");
        let mut bitmap = [0_u8; BITMAP_BYTES];
        for offset in self.seqs.numbers().map(|it| (it - first) as usize) {
            bitmap[offset / 8] |= 1 << (offset % 8);
        }
        [&[ANSWER, self.is_by_author.into()], &self.key[..], &first.to_be_bytes(), &bitmap, &self.copies]
            .concat()
    }

    #[must_use]
    pub fn decode(content: &[u8]) -> Option<Self> {
        let (flag, rest) = content.strip_prefix(&[ANSWER])?.split_first()?;
        let (key, mut rest) = rest.split_first_chunk()?;
        let first = take_number(&mut rest)?;
        let (bitmap, copies) = rest.split_first_chunk::<BITMAP_BYTES>()?;

        let mut seqs = Spans::default();
        for offset in (0..WINDOW).filter(|it| bitmap[*it as usize / 8] >> (it % 8) & 1 == 1) {
            seqs.add(first.checked_add(offset)?);
        }
        Some(Self { key: *key, is_by_author: *flag == 1, seqs, copies: copies.into() })
    }
}

/// The info has the signer's credential, so that no other device can sign the ciphertext as its own.
pub fn encrypt_copies(
    crypto: &mut impl Crypto,
    key: &Key,
    signer: &[u8],
    copies: &[Vec<u8>],
) -> Option<Vec<u8>> {
    let mut plain = Vec::new();
    for copy in copies {
        plain.extend(u16::try_from(copy.len()).ok()?.to_be_bytes());
        plain.extend(copy);
    }
    plain.resize(plain.len().next_multiple_of(PADDING), 0);
    crypto.encrypt(key, &statement(PURPOSE, "", signer), &plain)
}

/// The padding reads as empty copies.
pub(crate) fn decrypt_copies(
    crypto: &impl Crypto,
    seed: &Key,
    signer: &[u8],
    encrypted: &[u8],
) -> Option<Vec<Vec<u8>>> {
    let plain = crypto.decrypt(seed, &statement(PURPOSE, "", signer), encrypted)?;
    let mut rest = &plain[..];
    let mut copies = Vec::new();
    while let Some((length, tail)) = rest.split_first_chunk() {
        rest = tail;
        copies.push(rest.split_off(..usize::from(u16::from_be_bytes(*length)))?.into());
    }
    Some(copies)
}

/// The fields of a [`Text`] that a copy has besides the body.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Provenance {
    audiences: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    identity: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    approved: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    forwarded_by: Option<String>,
}

/// A copy opens only where the asker's entry agrees with the supplier's text.
fn copy_key(crypto: &impl Crypto, entry: &Value, text: &Text) -> Option<Key> {
    let Text { seq, time, message, parent, author, .. } = text;
    let label = format!("tigerchat 1 answer {seq} {} {message} {parent} {author}", time.parse::<u64>().ok()?);
    Some(crypto.derive(&copies::key(crypto, entry)?, &label))
}

/// `None` if the entry is erased.
pub fn encrypt_text(crypto: &mut impl Crypto, entry: &Value, text: &Text) -> Option<Vec<u8>> {
    let Text { audiences, identity, approved, forwarded_by, body, .. } = text.clone();
    let provenance =
        serde_json::to_string(&Provenance { audiences, identity, approved, forwarded_by }).ok()?;
    let key = copy_key(crypto, entry, text)?;
    crypto.encrypt_symmetric(&key, &[], format!("{provenance}\n{}", body?).as_bytes())
}

/// Any other id could corrupt a vault's copy, which separates its fields with spaces and commas.
pub(crate) fn is_audience_id(id: &str) -> bool {
    id.len() == 2 * AUDIENCE_ID_BYTES && id.bytes().all(|it| it.is_ascii_hexdigit())
}

/// Completes the entry's text with what the supplier claims.
pub(crate) fn decrypt_text(crypto: &impl Crypto, entry: &Value, text: Text, copy: &[u8]) -> Option<Text> {
    let plain = crypto.decrypt_symmetric(&copy_key(crypto, entry, &text)?, &[], copy)?;
    let (provenance, body) = str::from_utf8(&plain).ok()?.split_once('\n')?;
    let Provenance { mut audiences, identity, approved, forwarded_by } =
        serde_json::from_str(provenance).ok()?;

    audiences.retain(|id| is_audience_id(id));
    Some(Text { audiences, identity, approved, forwarded_by, body: Some(body.into()), ..text })
}
