//! Archives of texts. They hold no state of any group, so importing one cannot make a device use a key twice.

use data_encoding::BASE64;

use crate::api::Text;
use crate::crypto::{Crypto, Key};
use crate::identity::statement;

const MAGIC: &[u8] = b"tigerchat archive 1\n";
const LABEL: &str = "tigerchat 1 archive";

pub(crate) fn encode(crypto: &mut impl Crypto, secret: &Key, user: &str, mut texts: Vec<Text>) -> String {
    texts.retain(|it| it.body.is_some());
    let (key, plain) = (
        crypto.encryption_key(&crypto.derive(secret, LABEL)),
        serde_json::to_vec(&texts).expect("it has no map"),
    );
    let encrypted = crypto.encrypt(&key, &statement("archive", user, &[]), &plain).expect("the key is valid");
    BASE64.encode(&[MAGIC, &encrypted].concat())
}

pub(crate) fn decode(crypto: &impl Crypto, secret: &Key, user: &str, archive: &str) -> Option<Vec<Text>> {
    let bytes = BASE64.decode(archive.as_bytes()).ok()?;
    let plain = crypto.decrypt(
        &crypto.derive(secret, LABEL),
        &statement("archive", user, &[]),
        bytes.strip_prefix(MAGIC)?,
    )?;
    serde_json::from_str(str::from_utf8(&plain).ok()?).ok()
}
