//! Client commands, and their parsing from JSON. A command borrows from the input, and allocates only for
//! strings with escapes.

pub(super) mod body;
pub(super) mod envelope;

use alloc::borrow::Cow;
use alloc::boxed::Box;

use self::body::check_portable;
use self::envelope::{Envelope, Members, bad_id};
use super::managed::parse::{self as managed, Managed, TenantMethod};
use super::page;
use super::recovery::Origin;
use super::refusal::Refusal;
use super::shards::Floors;
use crate::errors::ErrorCode;
use crate::types::{ClusterId, ShardId};
use crate::wire::chat::{Key, USER_NAME_MAX};
use crate::wire::entry::Digest;
use crate::wire::page::Span;

/// A command of any transport.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Method<'a> {
    Connect {
        token: Cow<'a, str>,
        /// The highest ops whose effects the user has seen on any connection. No read returns older state.
        floors: Floors,
        /// The cluster that the client's floor and positions belong to, if given.
        cluster: Option<ClusterId>,
    },
    /// Replaces the connection's token.
    Refresh {
        token: Cow<'a, str>,
    },
    /// A command that a server token sends as the named user.
    As(Cow<'a, str>, Box<Self>),
    Ping,
    Whoami,
    Status,
    InRoom(Cow<'a, str>, RoomMethod<'a>),
    InTenant(TenantMethod<'a>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RoomMethod<'a> {
    Open,
    Subscribe {
        since: Since,
        /// The client prefers counts to single presence changes while the room is large.
        counts: bool,
        /// The parent of the only thread to follow, or zero.
        thread: u64,
    },
    Unsubscribe,
    /// An event for the live subscribers, with its JSON body.
    Signal(&'a str),
    Publish(NewMessage<'a>),
    /// Erases a message's content.
    Erase {
        key: Option<Key>,
        seq: u64,
    },
    History {
        /// The thread's parent, or zero for the whole room.
        thread: u64,
        span: Span,
        limit: u32,
        /// Only messages, with their latest edits and their reactions.
        is_current: bool,
        read: Reading,
    },
    Presence {
        /// The name after which the page starts, and the maximum number of names, if the client pages.
        page: Option<(Cow<'a, str>, u32)>,
        read: Reading,
    },
    Managed(Box<Managed<'a>>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NewMessage<'a> {
    pub(super) key: Option<Key>,
    pub(super) parent: u64,
    pub(super) expect_seq: Option<u64>,
    pub(super) body: &'a [u8],
    pub(super) json: bool,
}

/// The consistency requirements of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Reading {
    /// Like the floor of `connect`, for clients that read without connecting first.
    pub(super) floor: u64,
    pub(super) linearizable: bool,
}

impl Reading {
    pub(super) fn parse(members: &Members<'_>) -> Result<Self, Refusal> {
        let linearizable = match members.text("consistency")?.as_deref() {
            None | Some("local") => false,
            Some("linearizable") => true,
            Some(_) => return Err(Refusal::of_member("consistency", "must be local or linearizable")),
        };
        Ok(Self { floor: members.floor()?, linearizable })
    }
}

/// Where a subscription starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Since {
    Now,
    /// Start after `seq`. If `epoch` is given, the room must still have that epoch.
    Position {
        epoch: Option<u64>,
        seq: u64,
        origin: Option<Box<Origin>>,
    },
    Last(u32),
}

/// Maximum number of messages in a history page, and maximum `last`.
pub(super) const PAGE_MAX: u32 = 200;

/// Parses a JSON envelope into its id, which is zero if it has no valid one, and its command.
/// `route` gives the shard of a room.
pub(super) fn parse_for<'a>(
    route: &dyn Fn(&str) -> Option<ShardId>,
    bytes: &'a [u8],
) -> (u64, Result<Method<'a>, Refusal>) {
    let Some(mut envelope) = Envelope::parse(bytes) else { return (0, Err(ErrorCode::Malformed.into())) };
    envelope.method.iter_mut().for_each(|members| members.route(route));
    let id = match envelope.id() {
        Ok(id) => id,
        Err(refusal) => return (0, Err(refusal)),
    };
    let method = match (envelope.mistake, &envelope.method) {
        (Some(mistake), _) => Err(mistake),
        // `{}` is a heartbeat.
        (None, None) if envelope.size == 0 => Ok(Method::Ping),
        (None, None) => Err(ErrorCode::UnknownMethod.into()),
        (None, Some(members)) => method(members)
            .and_then(|method| if id > 0 || method == Method::Ping { Ok(method) } else { Err(bad_id()) }),
    };
    (id, method.and_then(|method| on_behalf(envelope.acting()?, method)))
}

#[cfg(test)]
pub(super) fn parse_json(bytes: &[u8]) -> (u64, Result<Method<'_>, Refusal>) {
    parse_for(&|_| None, bytes)
}

fn on_behalf<'a>(acting: Option<Cow<'a, str>>, method: Method<'a>) -> Result<Method<'a>, Refusal> {
    match (acting, method) {
        (None, method) | (_, method @ Method::Ping) => Ok(method),
        // Tokens, subscriptions and presence belong to the connection.
        (
            _,
            Method::Refresh { .. }
            | Method::InRoom(_, RoomMethod::Subscribe { .. } | RoomMethod::Unsubscribe),
        ) => Err(Refusal::of_member("as", "does not apply to this method; give it in `connect`")),
        (Some(name), method) => Ok(Method::As(name, Box::new(method))),
    }
}

fn method<'a>(members: &Members<'a>) -> Result<Method<'a>, Refusal> {
    Ok(match members.name {
        "ping" => Method::Ping,
        "refresh" => Method::Refresh { token: members.required("token", Members::text)? },
        "whoami" => Method::Whoami,
        "status" => Method::Status,
        "connect" => Method::Connect {
            token: members.required("token", Members::text)?,
            floors: members.floors()?,
            cluster: cluster(members)?,
        },
        _ => match managed::tenant_method(members)? {
            Some(method) => Method::InTenant(method),
            None => Method::InRoom(members.required("room", Members::text)?, room_method(members)?),
        },
    })
}

fn room_method<'a>(members: &Members<'a>) -> Result<RoomMethod<'a>, Refusal> {
    let key = || parse_keys(members);
    Ok(match members.name {
        "publish" => {
            let body = members.json("body").ok_or(ErrorCode::BodyMissing)?;
            let key = key()?;
            check_portable(body)?;
            let (parent, expect_seq) =
                (members.number("parent")?.unwrap_or(0), members.number("expect_seq")?);
            RoomMethod::Publish(NewMessage { key, parent, expect_seq, body: body.as_bytes(), json: true })
        }
        "room_open" => RoomMethod::Open,
        "subscribe" => subscribe(members)?,
        "unsubscribe" => RoomMethod::Unsubscribe,
        "signal" => {
            let body = members.json("body").ok_or(ErrorCode::BodyMissing)?;
            check_portable(body)?;
            RoomMethod::Signal(body)
        }
        "erase" => RoomMethod::Erase { key: key()?, seq: members.required("seq", Members::number)? },
        "history" => page::parse_json(members)?,
        "presence" => {
            let (after, limit) = (members.text("after")?, members.count("limit", u32::MAX)?);
            if after.as_ref().is_some_and(|name| name.len() > USER_NAME_MAX) {
                return Err(Refusal::of_member("after", "must be a user name"));
            }
            let is_paged = after.is_some() || limit.is_some();
            let page = is_paged.then(|| (after.unwrap_or_default(), limit.unwrap_or(u32::MAX)));
            RoomMethod::Presence { page, read: Reading::parse(members)? }
        }
        _ => RoomMethod::Managed(Box::new(managed::room_method(members)?)),
    })
}

fn cluster(members: &Members<'_>) -> Result<Option<ClusterId>, Refusal> {
    let id = members.text("cluster")?.map(|text| u128::from_str_radix(&text, 16).map(ClusterId));
    id.transpose().map_err(|_| Refusal::of_member("cluster", "must be hexadecimal"))
}

fn chain(members: &Members<'_>) -> Result<Option<Digest>, Refusal> {
    let Some(text) = members.text("chain")? else { return Ok(None) };
    if text.len() != 64 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(Refusal::of_member(
            "chain",
            "must be a chain value of 32 bytes, in JSON as 64 hexadecimal digits",
        ));
    }
    Ok(Some(Digest(core::array::from_fn(|at| {
        u8::from_str_radix(&text[2 * at..][..2], 16).expect("checked")
    }))))
}

fn subscribe<'a>(members: &Members<'a>) -> Result<RoomMethod<'a>, Refusal> {
    let since = match (
        members.object(("since", &["epoch", "seq", "cluster", "chain"]))?,
        members.count("last", PAGE_MAX)?,
    ) {
        (Some(since), None) => {
            let origin = Origin { cluster: cluster(&since)?, chain: chain(&since)? };
            Since::Position {
                epoch: since.number("epoch")?,
                seq: since.required("seq", Members::number)?,
                origin: (origin != Origin::default()).then(|| origin.into()),
            }
        }
        (None, Some(last)) => Since::Last(last),
        (None, None) => Since::Now,
        (Some(_), Some(_)) => return Err(Refusal::of_member("last", "cannot be combined with `since`")),
    };
    let counts = match members.text("presence")?.as_deref() {
        None | Some("users") => false,
        Some("counts") => true,
        Some(_) => return Err(Refusal::of_member("presence", "must be users or counts")),
    };
    let thread = match (members.number("thread")?, &since) {
        (Some(0), _) => return Err(ErrorCode::ParentUnknown.into()),
        (Some(_), Since::Last(_)) => {
            return Err(Refusal::of_member("last", "cannot be combined with `thread`"));
        }
        (thread, _) => thread.unwrap_or(0),
    };
    Ok(RoomMethod::Subscribe { since, counts, thread })
}

/// Parses a command's `key` or `idempotency_key`, if it has one.
pub(super) fn parse_keys(members: &Members<'_>) -> Result<Option<Key>, Refusal> {
    match (members.text("key")?, members.text("idempotency_key")?) {
        (Some(_), Some(_)) => Err(Refusal::of_member("idempotency_key", "cannot be combined with `key`")),
        (_, Some(text)) if text.is_empty() => Err(Refusal::of_member("idempotency_key", "must not be empty")),
        (_, Some(text)) => Ok(Some(Key::opaque(&text))),
        (key, None) => key.map(|text| parse_key(&text)).transpose(),
    }
}

/// Parses an idempotency key: 32 hexadecimal digits, with any hyphens, or a ULID's 26 characters.
pub(super) fn parse_key(text: &str) -> Result<Key, Refusal> {
    const CROCKFORD: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
    let base32 = |byte: u8| CROCKFORD.iter().position(|digit| *digit == byte.to_ascii_uppercase());
    let hexadecimal = |key: u128, byte: u8| Some(key << 4 | u128::from(char::from(byte).to_digit(16)?));
    let digits = || text.bytes().filter(|byte| *byte != b'-');
    let key = if text.len() == 26 {
        text.bytes().try_fold(0_u128, |key, byte| Some(key.checked_mul(32)? | base32(byte)? as u128))
    } else if text.len() == 32 {
        text.bytes().try_fold(0, hexadecimal)
    } else if digits().count() == 32 {
        digits().try_fold(0, hexadecimal)
    } else {
        None
    };
    let key = key.map(|key| Key(key.to_be_bytes())).ok_or(ErrorCode::KeyInvalid)?;
    // The shard would take such a time for the mark of an `idempotency_key`.
    if key.is_opaque() { Err(ErrorCode::KeyFromFuture.into()) } else { Ok(key) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_envelope_names_its_method_or_the_error_names_the_envelope() {
        let parsed = parse_json(br#"{"id":3,"publish":{"room":"r","key":"019a00000000000000000000000000ff","body":{"text":"x"}}}"#);
        let (3, Ok(Method::InRoom(room, RoomMethod::Publish(message)))) = &parsed else {
            panic!("{parsed:?}")
        };
        assert_eq!((&**room, message.body), ("r", &br#"{"text":"x"}"#[..]));
        assert_eq!(parse_json(b"nonsense"), (0, Err(ErrorCode::Malformed.into())));
        assert_eq!(parse_json(br#"{"id":4,"fly":{}}"#), (4, Err(ErrorCode::UnknownMethod.into())));
        let short_key = parse_json(br#"{"id":5,"publish":{"room":"r","key":"00","body":1}}"#);
        assert_eq!(short_key, (5, Err(ErrorCode::KeyInvalid.into())));
        assert_eq!(parse_json(b"{}"), (0, Ok(Method::Ping)));
    }

    #[test]
    fn a_key_is_hexadecimal_or_a_ulid() {
        let key = Ok(Key(0x0156_3e3a_b5d3_d676_4c61_efb9_9302_bd5b_u128.to_be_bytes()));
        for text in [
            "01563e3ab5d3d6764c61efb99302bd5b",
            "01563E3A-B5D3-D676-4C61-EFB99302BD5B",
            "01ARZ3NDEKTSV4RRFFQ69G5FAV",
            "01arz3ndektsv4rrffq69g5fav",
        ] {
            assert_eq!(parse_key(text), key, "{text}");
        }
        for text in ["", "81ARZ3NDEKTSV4RRFFQ69G5FAV", "01ARZ3NDEKTSV4RRFFQ69G5FAU", &"0".repeat(33)] {
            assert_eq!(parse_key(text), Err(ErrorCode::KeyInvalid.into()), "{text}");
        }
    }

    #[test]
    fn h48_json_reads_take_a_floor() {
        for what in ["history", "presence"] {
            let ask = |members: &str| {
                let json = alloc::format!(r#"{{"id":1,"{what}":{{"room":"r"{members}}}}}"#);
                match parse_json(json.as_bytes()).1 {
                    Ok(Method::InRoom(
                        _,
                        RoomMethod::History { read, .. } | RoomMethod::Presence { read, .. },
                    )) => Ok(read),
                    other => Err(other.unwrap_err().error),
                }
            };
            assert_eq!(ask(""), Ok(Reading::default()));
            let floor = Ok(Reading { floor: 9001, linearizable: false });
            assert_eq!(ask(r#","floor":"9001""#), floor);
            assert_eq!(ask(r#","floor":"x""#), Err(ErrorCode::Malformed));
        }
    }
}
