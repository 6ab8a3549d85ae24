//! The cluster ids under which the application has seen sequence numbers. A fork can give such a number to another entry.
//!
//! Invariant: a queued command that names an entry is sent with an id, which never changes.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use super::conditions::Target;
use super::json::Json;

#[derive(Debug)]
pub(super) struct Histories {
    first_login: Option<String>,
    /// The id of the last login, or else the configured one.
    latest: Option<String>,
    /// Until the first login, the id of each room whose stored copy is shown.
    shown: BTreeMap<String, String>,
}

impl Histories {
    pub(super) fn new(configured: Option<String>) -> Self {
        Self { first_login: None, latest: configured, shown: BTreeMap::new() }
    }

    pub(super) fn note_login(&mut self, cluster: &str) {
        self.first_login.get_or_insert_with(|| cluster.into());
        self.latest = Some(cluster.into());
        self.shown.clear();
    }

    pub(super) fn note_shown(&mut self, room: &str, cluster: &str) {
        if self.first_login.is_none() {
            self.shown.insert(room.into(), cluster.into());
        }
    }

    /// Adds the id to a new command, if it is known.
    pub(super) fn bind(&self, method: &str, params: &mut Json, target: &mut Target) {
        let shown = target.room.as_ref().and_then(|room| self.shown.get(room));
        add_cluster(method, params, target, shown.or(self.latest.as_ref()));
    }

    /// Gives a command that was queued without an id the earliest one that the session knows.
    pub(super) fn bind_late(&self, method: &str, params: &mut Json, target: &mut Target) {
        add_cluster(method, params, target, self.first_login.as_ref());
    }
}

fn add_cluster(method: &str, params: &mut Json, target: &mut Target, cluster: Option<&String>) {
    let is_unbound = target.cluster.is_none() && target.names_entry(method);
    let Some(cluster) = cluster.filter(|_| is_unbound) else { return };
    let cluster = Json::of(cluster).expect("it is a string");

    // It comes last, because a bound epoch must stay the first field.
    let fields = params.as_str().trim_end().strip_suffix('}').expect("it is an object");
    *params = Json::from_text(format!(r#"{fields},"cluster":{cluster}}}"#)).expect("it has a field");
    target.cluster = Some(cluster);
}
