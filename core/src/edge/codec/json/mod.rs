//! The JSON codec. 64-bit numbers are strings, and digests and keys are hexadecimal.

mod envelope;

use alloc::vec::Vec;
use core::convert::Infallible;

pub(crate) use self::envelope::decode;
use super::fields::{Fields, ITEM, Written};
use super::{fields, text};
use crate::edge::api::Output;

pub(super) fn encode(out: &mut Vec<u8>, output: &Output<'_>) {
    let Ok(()) = object(out, |out| fields::frame(out, output));
}

pub(super) fn object<T>(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    enclose(out, *b"{}", write)
}

/// Every member or item begins with a comma. The opening bracket replaces the first.
fn enclose<T>(out: &mut Vec<u8>, [open, close]: [u8; 2], write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    let (start, result) = (out.len(), write(out));
    match out.get_mut(start) {
        Some(comma) => *comma = open,
        None => out.push(open),
    }
    out.push(close);
    result
}

/// Writes a member whose name a user has chosen.
pub(super) fn entry(out: &mut Vec<u8>, name: &str, value: &str) {
    out.text(ITEM, name);
    out.push(b':');
    text::string(out, value);
}

/// Starts a member or an item. Inlined with a constant name, it is one copy of a constant.
#[inline(always)]
fn start<'a>(out: &'a mut Vec<u8>, name: &str) -> &'a mut Vec<u8> {
    let (mut bytes, len) = ([b'"'; 32], name.len());
    (bytes[0], bytes[len + 3]) = (b',', b':');
    bytes[2..len + 2].copy_from_slice(name.as_bytes());
    out.extend_from_slice(&bytes[..if name == ITEM { 1 } else { len + 4 }]);
    out
}

fn quoted<T>(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>, T), value: T) {
    out.push(b'"');
    write(out, value);
    out.push(b'"');
}

impl Fields for Vec<u8> {
    type NotJson = Infallible;

    #[inline(always)]
    fn number(&mut self, name: &str, value: u64) {
        text::number(start(self, name), value);
    }

    #[inline(always)]
    fn big(&mut self, name: &str, value: u64) {
        quoted(start(self, name), text::number, value);
    }

    #[inline(always)]
    fn flag(&mut self, name: &str, value: bool) {
        text::text(start(self, name), if value { "true" } else { "false" });
    }

    #[inline(always)]
    fn text(&mut self, name: &str, value: &str) {
        text::string(start(self, name), value);
    }

    #[inline(always)]
    fn bytes(&mut self, name: &str, value: &[u8]) {
        quoted(start(self, name), text::hex, value);
    }

    #[inline(always)]
    fn id(&mut self, name: &str, value: &[u8]) {
        self.bytes(name, value);
    }

    fn null(&mut self, name: &str) {
        text::text(start(self, name), "null");
    }

    fn json(&mut self, name: &str, write: impl FnOnce(&mut Self)) -> Written<Self> {
        write(start(self, name));
        Ok(())
    }

    fn object<T>(&mut self, name: &str, write: impl FnOnce(&mut Self) -> T) -> T {
        object(start(self, name), write)
    }

    fn list<T>(&mut self, name: &str, write: impl FnOnce(&mut Self) -> T) -> T {
        enclose(start(self, name), *b"[]", write)
    }
}
