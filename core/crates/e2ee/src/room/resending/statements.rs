//! An author's statement of whom a message has left out. It is a field of the message's body, so it costs no entry.
//!
//! Invariant: a statement counts only for the ciphertext that it was signed for, and only from the device that has sent it.

use data_encoding::BASE64;
use serde_json::Value;

use super::Recipients;
use super::retention::Retention;
use crate::answers::{AUDIENCE_ID_BYTES, SIGNATURE_BYTES, is_audience_id};
use crate::context::Context;
use crate::crypto::Crypto;
use crate::envelope::{PART_BYTES, digest};
use crate::identity::{Credential, statement};
use crate::json::Members as _;
use crate::lists::{id_of_line, join_fitting};
use crate::room::Room;

const FIELD: &str = "left_out";
const PURPOSE: &str = "left out";
const ID_DIGITS: usize = 2 * AUDIENCE_ID_BYTES;
/// A list of up to this many bytes goes with each message, so a reader depends on no earlier message.
const REPEATED_MAX: usize = 256;

struct Statement<'a> {
    signature: &'a [u8],
    audience: &'a str,
    lines: &'a str,
}

impl<'a> Statement<'a> {
    fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (signature, content) = bytes.split_at_checked(SIGNATURE_BYTES)?;
        let (audience, lines) = str::from_utf8(content).ok()?.split_at_checked(ID_DIGITS)?;
        is_audience_id(audience).then_some(Self { signature, audience, lines })
    }
}

fn signed_bytes(author: &str, message: &[u8], audience: &str, lines: &str) -> Vec<u8> {
    statement(PURPOSE, author, &[&digest(message), audience.as_bytes(), lines.as_bytes()].concat())
}

impl<C: Crypto> Room<C> {
    pub(in crate::room) fn add_statement(&self, cx: &Context<C>, recipients: &Recipients, body: &mut Value) {
        let Some(audience) = recipients.audiences.get(1).filter(|_| !cx.options.without_resending) else {
            return;
        };
        let message = body.bytes("mls");

        let mut lines = self.lists().lines(vec![audience.clone()]);
        if !matches!(&lines[..], [line] if line.len() <= REPEATED_MAX) {
            lines.retain(|it| !self.resending.audiences.stated.contains(&id_of_line(it)));
        }
        let share = self.resending.retention.map_or(PART_BYTES, Retention::answer_bytes_max);
        let space = PART_BYTES.saturating_sub(message.len() + SIGNATURE_BYTES + ID_DIGITS);
        let lines = join_fitting(&lines, space.min(share.max(REPEATED_MAX)));

        let signature =
            cx.crypto.sign(&cx.keys.seed, &signed_bytes(&cx.keys.user, &message, audience, &lines));
        body[FIELD] = BASE64.encode(&[&signature[..], audience.as_bytes(), lines.as_bytes()].concat()).into();
    }

    /// A statement must not make a message too large for the server. Returns whether the first draft had one.
    pub(in crate::room) fn remove_statement(&mut self) -> bool {
        let body = self.outbox.first_mut().and_then(|it| it.call.as_mut()?["body"].as_object_mut());
        body.is_some_and(|it| it.remove(FIELD).is_some())
    }

    /// Takes the body of a message that this device has sent.
    pub(in crate::room) fn note_stated(&mut self, body: &Value) {
        if let Some(statement) = Statement::decode(&body.bytes(FIELD)) {
            self.resending.audiences.stated.extend(statement.lines.lines().map(id_of_line));
        }
    }

    /// The audience that a decrypted message has left out. `sender` is the credential that MLS has authenticated.
    pub(in crate::room) fn read_statement(
        &mut self,
        crypto: &C,
        sender: &[u8],
        body: &Value,
    ) -> Option<String> {
        let bytes = body.bytes(FIELD);
        let Statement { signature, audience, lines } = Statement::decode(&bytes)?;
        let sender = Credential::parse(sender)?;
        if !crypto.verify(
            sender.key,
            &signed_bytes(sender.user, &body.bytes("mls"), audience, lines),
            signature,
        ) {
            return None;
        }

        self.resending.audiences.lists.import_bounded(lines, self.state.seq);
        Some(audience.into())
    }
}
