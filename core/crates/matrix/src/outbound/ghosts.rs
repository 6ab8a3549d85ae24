//! Ghosts, the Matrix users that stand for TigerChat's users.
//!
//! Invariant: a ghost enters a room only in order to send, so Matrix does not learn who only reads.

use alloc::string::String;
use alloc::vec::Vec;

use serde::Deserialize;
use serde_json::json;

use super::levels;
use super::members::{self, Cause};
use crate::chat::unless_denied;
use crate::failure::{Result, unless_refused};
use crate::keys::digest;
use crate::links::Context;
use crate::matrix::{Change, Request};
use crate::remote::member_lock;

/// For how long a profile counts as unchanged, in milliseconds. The cluster does not announce changes.
const PROFILE_LIFETIME: u64 = 2_000;
const PROFILES_REMEMBERED: usize = 10_000;
/// The most that `users` takes.
pub(crate) const PROFILES_PER_CALL: usize = 100;

#[derive(Default, Deserialize)]
pub(crate) struct Profiles {
    pub(crate) users: Vec<Profile>,
}

#[derive(Deserialize)]
pub(crate) struct Profile {
    pub(crate) user: String,
    pub(crate) name: Option<String>,
    #[serde(default)]
    pub(crate) deleted: bool,
}

impl Profile {
    /// The name of its ghost, which is empty for a deleted user.
    pub(crate) fn display_name(&self) -> String {
        self.name.clone().or_else(|| (!self.deleted).then(|| self.user.clone())).unwrap_or_default()
    }
}

pub(super) async fn keep_name(cx: &Context, user: &str) -> Result {
    let is_fresh = cx.profiles_read.borrow().get(user).is_some_and(|at| cx.now() < at + PROFILE_LIFETIME);
    if is_fresh { Ok(()) } else { update_names(cx, &[user.into()]).await }
}

/// Registers the ghosts that are new, and gives each the name of its user's profile.
pub(super) async fn update_names(cx: &Context, users: &[String]) -> Result {
    let profiles: Option<Profiles> = unless_denied(cx.ask(None, "users", json!({"users": users})).await)?;
    let ghosts = cx.tables.table::<u64>("ghosts");
    for profile in profiles.unwrap_or_default().users {
        let name = profile.display_name();
        let user = profile.user;
        let Some(ghost) = cx.names.ghost(&user) else { continue };
        let known = ghosts.get(&user);
        let wanted = digest(&[&name]);
        if known != Some(wanted) {
            // A new name changes the ghost's member event in each of its rooms. A later message or comparison sets it.
            let may_wait = known.is_some() && !profile.deleted;
            if may_wait && cx.links.borrow().values().any(|it| member_lock::is_stalled(cx, it)) {
                continue;
            }

            register(cx, &ghost).await?;
            let is_set =
                unless_refused(cx.execute(Request::SetName { sender: ghost, name }).await)?.is_some();
            // The removal of a deleted user's name stays due.
            if is_set || !profile.deleted {
                ghosts.put(&user, &wanted);
            }
        }
        let mut read = cx.profiles_read.borrow_mut();
        if read.len() >= PROFILES_REMEMBERED {
            read.clear();
        }
        read.insert(user, cx.now());
    }
    Ok(())
}

/// The homeserver refuses one that it has.
async fn register(cx: &Context, ghost: &str) -> Result {
    unless_refused(cx.execute(Request::Register { user: ghost.into() }).await).map(drop)
}

/// Fails with the homeserver's refusal.
async fn join(cx: &Context, user: &str, ghost: &str) -> Result {
    keep_name(cx, user).await?;
    let is_private = cx.record().is_private;
    if !is_private && unless_refused(enter(cx, ghost).await)?.is_some() {
        return Ok(());
    }

    member_lock::await_free(cx).await?;
    unless_refused(cx.change_member(ghost, Change::Invite).await)?;
    enter(cx, ghost).await
}

async fn enter(cx: &Context, ghost: &str) -> Result {
    member_lock::await_free(cx).await?;
    cx.execute(Request::Join { sender: ghost.into(), room: cx.matrix_room(), via: None }).await
}

/// Lets a ghost send, as far as its user's standing allows.
pub(super) async fn repair(cx: &Context, user: &str) -> Result {
    let Some(ghost) = cx.names.ghost(user) else { return Ok(()) };
    if unless_refused(join(cx, user, &ghost).await)?.is_none() {
        register(cx, &ghost).await?;
        members::apply(cx, user, Cause::Added).await?;
        join(cx, user, &ghost).await?;
    }
    levels::apply(cx, &ghost, &cx.standing(user).await?).await
}
