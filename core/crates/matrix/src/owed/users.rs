//! The task that notices deleted TigerChat users. The cluster does not announce a deletion, so it reads their profiles.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use serde::Deserialize;
use serde_json::json;
use tigerchat_protocol::errors::ErrorCode;

use super::expiry;
use crate::failure::{Code, Failure, Result};
use crate::keys::digest;
use crate::links::Ending;
use crate::matrix::Request;
use crate::outbound::ghosts::{PROFILES_PER_CALL, Profile, Profiles};
use crate::scheduler::Task;
use crate::shared::{Port, Shared};

/// The authors who are not in `ghosts`: Matrix users, users with long names, and those that a rebuild has found.
const AUTHORS: &str = "authors";
const GHOSTS: &str = "ghosts";
/// The deleted users whose erasure the links have been given.
const ERASED: &str = "erased";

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
        look_at(&port, &suspected).await;
        if port.now() >= round_at {
            round_at = port.now() + port.timing.compare;
            look_at_all(&port, GHOSTS).await;
            look_at_all(&port, AUTHORS).await;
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
        look_at(port, &users).await;
        after.clone_from(last);
    }
}

async fn look_at(port: &Port, mut users: &[String]) {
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
            settle(port, profile).await;
        }
        // A reply has as many profiles as fit.
        users = &users[profiles.len().clamp(1, users.len())..];
    }
}

async fn settle(port: &Port, profile: &Profile) {
    let cleared = clear_name(port, profile).await;
    let result = cleared.and(pass_erasure_on(port, profile).await);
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
async fn pass_erasure_on(port: &Port, Profile { user, deleted, .. }: &Profile) -> Result<bool> {
    let erased = port.tables.table::<bool>(ERASED);
    let is_passed_on = erased.get(user).is_some();
    if is_passed_on && !deleted {
        erased.delete(user);
    }
    if is_passed_on || !deleted {
        return Ok(true);
    }

    let deletion: Deletion = match port.ask(None, "user_deletion", json!({"user": user})).await {
        Err(failure) if failure.kind() == Some(ErrorCode::Forbidden) => {
            let cause =
                "to erase a deleted user's expired messages, the bridge's token needs `manage` for `*`";
            let is_needed = port.links.borrow().values().any(|it| expiry::has_entries_of(port, it, user));
            return if is_needed { Err(Code::DeletionUnreadable.failure(cause)) } else { Ok(true) };
        }
        deletion => deletion?,
    };
    if !deletion.erase {
        return Ok(true);
    }
    if deletion.state != "done" {
        return Ok(false);
    }

    for link in port.links.borrow().values().filter(|it| it.record().ending != Some(Ending::Left)) {
        expiry::order_erasure(port, link, user);
    }
    erased.put(user, &true);
    Ok(true)
}
