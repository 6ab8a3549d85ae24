//! One line of an audit log, and its head. `docs/reference/audit-format.md` describes both.
//!
//! A line's hash covers its bytes as they are in the file, so verification needs no canonical JSON. Its signature covers
//! only the head, which other nodes can therefore hold and check without the line.

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tigerchat_core::link::{Signer, Verifier as _};
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::crypto::signing::{self, PublicKey};
use tigerchat_runtime::input::parse::parse_hex;

/// The event that holds another node's [`Head`].
pub(crate) const WITNESS: &str = "witness";
/// The first event that a new key signs.
pub(crate) const KEY_ROTATED: &str = "key_rotated";
/// An action that an operator signed, and one that the node refused.
pub(crate) const OPERATOR: &str = "operator";
pub(crate) const OPERATOR_REFUSED: &str = "operator_refused";
/// An operator's acknowledgement of lost logs. It is no `operator` event, because earlier releases reject one whose command
/// they do not know.
pub(crate) const LOSS_ACKNOWLEDGED: &str = "loss_acknowledged";
/// The longest line, in bytes. It exceeds any configuration and any message of the control channel.
pub(crate) const LINE_MAX: u64 = 4 << 20;

const SIGNATURE_FIELD: &str = ",\"signature\":\"";

/// A line without its signature.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Body {
    pub seq: u64,
    pub time: String,
    pub event: String,
    pub data: Value,
    pub node: String,
    pub cluster: String,
    /// Identifies the chain. A node with an empty disk begins a new one.
    pub log: String,
    /// The hash of the line before.
    pub prev: String,
    pub key: String,
}

/// A node's signed claim that a line of its log has this hash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    pub node: String,
    pub log: String,
    pub seq: u64,
    pub(crate) hash: String,
    pub key: String,
    pub signature: String,
}

/// Whether the event holds an operator's statement.
pub(crate) fn is_action(event: &str) -> bool {
    matches!(event, OPERATOR | OPERATOR_REFUSED | LOSS_ACKNOWLEDGED)
}

/// The `prev` of a log's first line.
pub(crate) fn origin() -> String {
    Digest::ZERO.to_string()
}

pub(crate) fn sign(signer: &signing::Signer, message: &str) -> String {
    HEXLOWER.encode(&Signer::sign(signer, message.as_bytes()))
}

pub(crate) fn is_signed(key: &str, message: &str, signature: &str) -> bool {
    let parsed = key.parse::<PublicKey>().ok().zip(parse_hex(signature));
    let is_lowercase = !signature.bytes().any(|digit| digit.is_ascii_uppercase());
    is_lowercase && parsed.is_some_and(|(key, signature)| key.verify(message.as_bytes(), &signature))
}

impl Head {
    fn message(&self, cluster: &str) -> String {
        let Self { node, log, seq, hash, .. } = self;
        format!("tigerchat.v1.audit-head\0{cluster} {node} {log} {seq} {hash}")
    }

    /// Whether the key that it names has signed it. The caller decides whether to trust that key.
    pub(crate) fn is_signed(&self, cluster: &str) -> bool {
        is_signed(&self.key, &self.message(cluster), &self.signature)
    }
}

impl Body {
    fn head(&self, text: &str, signature: &str) -> Head {
        let Self { node, log, seq, key, .. } = self;
        let hash = Digest::of(text.as_bytes()).to_string();
        Head {
            node: node.clone(),
            log: log.clone(),
            seq: *seq,
            hash,
            key: key.clone(),
            signature: signature.into(),
        }
    }

    /// The line with its newline, and its head.
    pub(crate) fn seal(&self, signer: &signing::Signer) -> (String, Head) {
        let mut text = serde_json::to_string(self).expect("its keys are strings");
        text.pop();
        let mut head = self.head(&text, "");
        head.signature = sign(signer, &head.message(&self.cluster));
        (format!("{text}{SIGNATURE_FIELD}{}\"}}\n", head.signature), head)
    }

    /// Splits a line, given with its newline. It checks only the form.
    pub(crate) fn parse(line: &[u8]) -> Option<(Self, Head)> {
        let line = std::str::from_utf8(line).ok()?;
        let (text, signature) = line.strip_suffix("\"}\n")?.rsplit_once(SIGNATURE_FIELD)?;
        let body: Self = serde_json::from_str(line).ok()?;
        let head = body.head(text, signature);
        Some((body, head))
    }
}
