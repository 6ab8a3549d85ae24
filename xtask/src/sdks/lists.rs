//! The sets of methods that the TypeScript and Go SDKs need.

use tigerchat_protocol::methods::{Fact, Method, Row};

pub(super) struct MethodList {
    /// In snake case.
    pub(super) name: &'static str,
    /// The end of a sentence that begins with "The methods".
    pub(super) description: &'static str,
    includes: fn(&Row) -> bool,
}

impl MethodList {
    /// A line for each method, with its name in quotes and a comma.
    pub(super) fn lines(&self, indent: &str) -> String {
        let rows = Method::rows().filter(|row| (self.includes)(row));
        rows.map(|row| format!("{indent}{:?},\n", row.name)).collect()
    }
}

pub(super) const KEYED: MethodList = MethodList {
    name: "keyed",
    description: "that take an idempotency key",
    includes: |row| row.has(Fact::Keyed),
};

pub(super) const LATE_KEY: MethodList = MethodList {
    name: "late_key",
    description: "whose key a server without the feature \"conditions\" ignores",
    includes: |row| row.has(Fact::LateKey),
};

pub(super) const CONDITIONAL: MethodList = MethodList {
    name: "conditional",
    description: "that are bound to their room's epoch",
    includes: |row| row.has(Fact::Conditional),
};

pub(super) const EXPECT_SEQ: MethodList = MethodList {
    name: "expect_seq",
    description: "that can require a head of their room",
    includes: |row| row.members.contains(&"expect_seq"),
};

/// The complement of the fact, because these SDKs retry a method that they do not know.
pub(super) const UNREPEATABLE: MethodList = MethodList {
    name: "unrepeatable",
    description: "that may be repeated only under a key that the server honors",
    includes: |row| !row.has(Fact::Repeatable) && !row.has(Fact::Reserved),
};

pub(super) const FOREIGN_REPLY: MethodList = MethodList {
    name: "foreign_reply",
    description: "whose reply is about another room than the command names",
    includes: |row| row.has(Fact::ForeignReply),
};

pub(super) const RESERVED: MethodList = MethodList {
    name: "reserved",
    description: "that only the SDK sends",
    includes: |row| row.has(Fact::Reserved),
};

pub(super) const REPLICA_READ: MethodList = MethodList {
    name: "replica_read",
    description: "that a lagging replica may answer",
    includes: Row::is_replica_read,
};
