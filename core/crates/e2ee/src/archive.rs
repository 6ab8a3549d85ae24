//! Archives of texts. They hold no state of any group, so importing one cannot make a device use a key twice.
//!
//! An archive of format 1 is a single ciphertext. One of format 2 has parts, which the host frames. A part decrypts only at its
//! place in its archive, so none can be dropped or moved.

use data_encoding::BASE64;

use crate::api::Text;
use crate::context::Context;
use crate::crypto::{Crypto, Key};
use crate::history::ArchivePart;
use crate::identity::statement;

const MAGIC: &[u8] = b"tigerchat archive 1\n";
const LABEL: &str = "tigerchat 1 archive";
/// The encoder takes at most 8 MiB at once on a 32-bit target. It is a multiple of 3.
const BASE64_CHUNK: usize = 3 << 20;

fn info(user: &str, part: Option<ArchivePart>) -> Vec<u8> {
    let Some(ArchivePart { archive, index, is_last }) = part else { return statement("archive", user, &[]) };
    statement("archive part", user, &[&archive[..], &index.to_be_bytes(), &[is_last.into()]].concat())
}

fn prefix(part: Option<ArchivePart>) -> &'static [u8] {
    if part.is_some() { &[] } else { MAGIC }
}

/// Returns a part, or else an archive of format 1.
pub(crate) fn encode(
    cx: &mut Context<impl Crypto>,
    part: Option<ArchivePart>,
    mut texts: Vec<Text>,
) -> String {
    texts.retain(|it| it.body.is_some());
    texts.iter_mut().for_each(|it| it.approved = cx.is_text_approved(&(&*it).into()));
    let plain = serde_json::to_vec(&texts).expect("it has no map");

    let key = cx.crypto.encryption_key(&cx.crypto.derive(&cx.keys.secret, LABEL));
    let encrypted = cx.crypto.encrypt(&key, &info(&cx.keys.user, part), &plain).expect("the key is valid");
    [prefix(part), &encrypted].concat().chunks(BASE64_CHUNK).map(|it| BASE64.encode(it)).collect()
}

pub(crate) fn decode(
    cx: &Context<impl Crypto>,
    secret: &Key,
    part: Option<ArchivePart>,
    data: &str,
) -> Option<Vec<Text>> {
    let bytes = BASE64.decode(data.as_bytes()).ok()?;
    let seed = cx.crypto.derive(secret, LABEL);
    let plain = cx.crypto.decrypt(&seed, &info(&cx.keys.user, part), bytes.strip_prefix(prefix(part))?)?;
    serde_json::from_str(str::from_utf8(&plain).ok()?).ok()
}
