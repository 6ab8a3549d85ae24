//! The client protocol as types, without an encoding.
//!
//! Invariant: every rule about a command's members is in `validate`, so all encodings have the same limits and errors.

mod arguments;
mod body;
mod command;
mod cursor;
mod floors;
mod opaque;
mod output;
mod refusal;
mod summary;
mod table;
mod validate;

pub(crate) use self::arguments::{Arguments, Given, ListedMember, NOT_A_CHAIN, ReadPosition};
pub(crate) use self::body::{Text, check_portable, unquote};
pub(crate) use self::command::{
    After, ChangeRange, Command, Conditions, Consistency, EncryptedEdit, EncryptionRequest, GlobalRequest,
    HistoryRange, InboxRange, Login, MemberChange, Mentions, MessageFile, NamePage, NewDownload, NewMessage,
    NewRoom, NewSettings, NewUpload, Original, PAGE_MAX, PeopleRequest, PresenceMode, Reaction,
    ReactionRange, Request, Since, SubscribeOptions,
};
pub(crate) use self::cursor::{Cursor, CursorPart};
pub(crate) use self::floors::Floors;
pub(crate) use self::opaque::to_text;
pub(crate) use self::output::{
    AttachmentReply, ChangePage, Detail, FEATURES, Forks, HistoryPage, InboxPage, InboxRoom, Notice, Output,
    PeopleReply, Push, Receipt, RelayReply, Reply, ReplyTo, Rights, SessionInfo, ShardOp, ShownUser,
};
pub(crate) use self::refusal::{Place, Refusal, Served};
pub(crate) use self::summary::{ReactionTotal, Summary, Totals};
pub(crate) use self::table::{Access, Method, Right, Scope};
pub(crate) use self::validate::{message_seq, parse_key, span_from, thread_of};
