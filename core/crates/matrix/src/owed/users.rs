//! The task that notices deleted TigerChat users. The cluster does not announce a deletion, so it reads their profiles.
//! A new profile replaces the mark of a deletion, so it also reads `user_deletion` for all users in turn.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tigerchat_protocol::errors::ErrorCode;

use super::expiry;
use crate::chat::number;
use crate::failure::{Code, Failure, Result};
use crate::keys::digest;
use crate::links::Ending;
use crate::matrix::Request;
use crate::outbound::ghosts::{PROFILES_PER_CALL, Profile, Profiles};
use crate::recovery::entries::NANOSECONDS_PER_MS;
use crate::scheduler::Task;
use crate::shared::{Port, Shared};

/// The authors who are not in `ghosts`: Matrix users, users with long names, and those that a rebuild has found.
const AUTHORS: &str = "authors";
const GHOSTS: &str = "ghosts";
/// The deleted users whose erasure the links have been given.
const ERASED: &str = "erased";
/// For each table of users, the last user whose deletion has been read in turn.
const TURNS: &str = "deletion-turns";
/// The users of each table whose deletion is read in one round.
const TURN_USERS: usize = 1_000;
/// The pause after each of those reads, in milliseconds. It leaves half of the default rate limit to the links.
const TURN_PAUSE: u64 = 10;

/// The order to redact a deleted user's expired messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UserErasure {
    /// The deletion's time in Unix milliseconds. Edges of earlier releases do not report it.
    until: Option<u64>,
    /// The name has no new profile.
    is_marked: bool,
}

impl UserErasure {
    /// Whether a message of this time is the deleted user's. The name may have a new user.
    pub(crate) fn covers(self, time: Option<u64>) -> bool {
        self.until.zip(time).map_or(self.is_marked, |(until, time)| time <= until)
    }
}

/// The users for whom `user_deletion` is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Those whose mark has changed, or who are still due.
    Changed,
    All,
}

#[derive(Debug, Default)]
pub(crate) struct Deletions {
    /// The users to look at before the next round.
    suspected: BTreeSet<String>,
    /// The deleted users who are still due, with the cause. It is `None` while the cluster is deleting the user.
    pub(super) unfinished: BTreeMap<String, Option<Failure>>,
}

#[derive(Deserialize)]
struct Deletion {
    state: String,
    #[serde(default)]
    erase: bool,
    /// Unix nanoseconds, or zero.
    #[serde(default, deserialize_with = "number")]
    time: u64,
}

fn is_known(shared: &Shared, user: &str) -> bool {
    [GHOSTS, AUTHORS].iter().any(|it| shared.tables.table::<u64>(it).get(user).is_some())
}

/// Stores that Matrix has something of this user.
pub(crate) fn note(shared: &Shared, user: &str) {
    if !is_known(shared, user) {
        shared.tables.table(AUTHORS).put(user, &0_u64);
        suspect(shared, user);
    }
}

/// The order that the links have been given for a deleted user.
pub(crate) fn erasure_of(shared: &Shared, user: &str) -> Option<UserErasure> {
    shared.tables.table(ERASED).get(user)
}

/// Takes the author of an entry that a deletion may have made.
pub(crate) fn suspect(shared: &Shared, user: &str) {
    let suspected = &mut shared.deletions.borrow_mut().suspected;
    if suspected.len() < PROFILES_PER_CALL && is_known(shared, user) && suspected.insert(user.into()) {
        shared.wake(Task::Users);
    }
}

pub(crate) async fn watch(port: Port) {
    let mut round_at = 0;
    loop {
        // An erasure must reach all links, also those that the database lacks.
        port.sleep(port.timing.pause_max / 5).await;
        if !port.registry.borrow().is_merged {
            continue;
        }

        let suspected = Vec::from_iter(core::mem::take(&mut port.deletions.borrow_mut().suspected));
        look_at(&port, &suspected, Scope::All).await;
        if port.now() >= round_at {
            round_at = port.now() + port.timing.compare;
            look_at_all(&port, GHOSTS).await;
            look_at_all(&port, AUTHORS).await;
            take_turn(&port, GHOSTS).await;
            take_turn(&port, AUTHORS).await;
        }
        port.wait(round_at).await;
    }
}

async fn look_at_all(port: &Port, table: &str) {
    let mut after = String::new();
    loop {
        let rows = port.tables.table::<u64>(table).after(&after, PROFILES_PER_CALL);
        let users = Vec::from_iter(rows.into_iter().map(|it| it.0));
        let Some(last) = users.last() else { return };
        look_at(port, &users, Scope::Changed).await;
        after.clone_from(last);
    }
}

async fn take_turn(port: &Port, table: &str) {
    let turns = port.tables.table::<String>(TURNS);
    let after = turns.get(table);
    let rows = port.tables.table::<u64>(table).after(after.as_deref().unwrap_or_default(), TURN_USERS);
    let users = Vec::from_iter(rows.into_iter().map(|it| it.0));
    for batch in users.chunks(PROFILES_PER_CALL) {
        look_at(port, batch, Scope::All).await;
    }

    if let Some(last) = users.get(TURN_USERS - 1) {
        turns.put(table, last);
    } else if after.is_some() {
        turns.delete(table);
    }
}

async fn look_at(port: &Port, mut users: &[String], scope: Scope) {
    while !users.is_empty() {
        let query = json!({"users": users, "consistency": "linearizable"});
        let profiles = match port.ask::<Profiles>(None, "users", query).await {
            Ok(page) => page.users,
            Err(failure) if failure.temporary => {
                port.back_off(u32::MAX, &failure).await;
                continue;
            }
            Err(_) => return,
        };

        for profile in &profiles {
            settle(port, profile, scope).await;
            if scope == Scope::All {
                port.sleep(TURN_PAUSE).await;
            }
        }
        // A reply has as many profiles as fit.
        users = &users[profiles.len().clamp(1, users.len())..];
    }
}

async fn settle(port: &Port, profile: &Profile, scope: Scope) {
    let cleared = clear_name(port, profile).await;
    let result = cleared.and(pass_erasure_on(port, profile, scope).await);
    if result == Ok(true) {
        port.deletions.borrow_mut().unfinished.remove(&profile.user);
        return;
    }

    let cause = result.err();
    if cause.as_ref().is_none_or(|it| it.temporary) {
        port.sleep(cause.as_ref().map_or(0, |it| it.retry_after_ms)).await;
        suspect(port, &profile.user);
    }
    port.deletions.borrow_mut().unfinished.insert(profile.user.clone(), cause);
}

/// Takes the display name from the ghost of a user who no longer has one.
async fn clear_name(port: &Port, profile: &Profile) -> Result {
    let user = &profile.user;
    let ghosts = port.tables.table::<u64>(GHOSTS);
    let known = ghosts.get(user);
    let name = profile.display_name();
    let wanted = digest(&[&name]);
    let may_have_name = known.map_or(profile.deleted && !port.names.is_matrix_user(user), |it| it != wanted);
    let Some(ghost) = port.names.ghost(user).filter(|_| profile.name.is_none() && may_have_name) else {
        return Ok(());
    };

    if let Err(failure) = port.execute(Request::SetName { sender: ghost.clone(), name }).await {
        // The homeserver also refuses a ghost that it does not have.
        let shown = port.execute(Request::Profile { user: ghost }).await;
        let is_due = profile.deleted && !shown.is_err_and(|it| it.is_not_found());
        return if is_due { Err(failure) } else { Ok(()) };
    }
    ghosts.put(user, &wanted);
    Ok(())
}

/// Returns false while the cluster is still deleting the user, because more of their entries may expire meanwhile.
async fn pass_erasure_on(port: &Port, profile: &Profile, scope: Scope) -> Result<bool> {
    let user = &profile.user;
    let erased = port.tables.table::<UserErasure>(ERASED);
    let passed_on = erased.get(user);
    let is_changed = profile.deleted != passed_on.is_some_and(|it| it.is_marked);
    if scope == Scope::Changed && !is_changed && !port.deletions.borrow().unfinished.contains_key(user) {
        return Ok(true);
    }

    let Some(deletion) = read_deletion(port, profile).await?.filter(|it| it.erase) else {
        if passed_on.is_some() && !profile.deleted {
            erased.delete(user);
        }
        return Ok(true);
    };
    if deletion.state != "done" {
        return Ok(false);
    }

    let until = (deletion.time > 0).then_some(deletion.time / NANOSECONDS_PER_MS);
    let erasure = UserErasure { until, is_marked: profile.deleted };
    if passed_on == Some(erasure) {
        return Ok(true);
    }

    // An order that covers nothing must not replace an order that a link has yet to execute.
    if until.is_some() || profile.deleted {
        for link in port.links.borrow().values().filter(|it| it.record().ending != Some(Ending::Left)) {
            expiry::order_erasure(port, link, user, erasure);
        }
    }
    erased.put(user, &erasure);
    Ok(true)
}

/// `None` if the cluster refuses the read, and nothing is known to depend on it.
async fn read_deletion(port: &Port, Profile { user, deleted, .. }: &Profile) -> Result<Option<Deletion>> {
    let result = loop {
        match port.ask(None, "user_deletion", json!({"user": user})).await {
            // A failure would count the user as due.
            Err(failure) if failure.temporary && !deleted => port.back_off(u32::MAX, &failure).await,
            result => break result,
        }
    };

    match result {
        Err(_) if !deleted => Ok(None),
        Err(failure) if failure.kind() == Some(ErrorCode::Forbidden) => {
            let cause =
                "to erase a deleted user's expired messages, the bridge's token needs `manage` for `*`";
            let is_needed = port.links.borrow().values().any(|it| expiry::has_entries_of(port, it, user));
            if is_needed { Err(Code::DeletionUnreadable.failure(cause)) } else { Ok(None) }
        }
        deletion => deletion.map(Some),
    }
}
