//! The task that clears the TigerChat profile of a Matrix user whose account has been erased.
//!
//! Matrix announces only that the user leaves their rooms. It has its own task, because their server may not answer.

use alloc::string::String;

use serde_json::{Value, json};

use crate::chat::unless_denied;
use crate::failure::{Code, Result};
use crate::matrix::Request;
use crate::matrix::event::Event;
use crate::outbound::ghosts::Profiles;
use crate::scheduler::Task;
use crate::shared::{Port, Shared};

/// The Matrix users who have left a linked room, and may still have a name in TigerChat.
const DEPARTED: &str = "departed";
/// Those of them who have not been looked at since.
const DEPARTING: &str = "departing";

/// Takes any event of a linked room.
pub(crate) fn note_departure(shared: &Shared, event: &Event) {
    let Some((user, "leave" | "ban")) = event.membership() else { return };
    if event.previous()["membership"] != "join" || !shared.names.is_matrix_user(user) {
        return;
    }

    shared.tables.table(DEPARTED).put(user, &true);
    shared.tables.table(DEPARTING).put(user, &true);
    shared.wake(Task::Accounts);
}

pub(crate) async fn watch(port: Port) {
    let departed = port.tables.table::<bool>(DEPARTED);
    let departing = port.tables.table::<bool>(DEPARTING);
    let settings = port.tables.table::<String>("bridge");
    loop {
        while let Some((user, _)) = departing.first() {
            look_at(&port, &user).await;
            departing.delete(&user);
        }

        // An account can be erased long after its user has left, so they take turns.
        let last = settings.get(DEPARTED).unwrap_or_default();
        if let Some((user, _)) = departed.after(&last, 1).pop().or_else(|| departed.first()) {
            look_at(&port, &user).await;
            settings.put(DEPARTED, &user);
        }
        port.wait(port.now() + port.timing.scan).await;
    }
}

async fn look_at(port: &Port, user: &str) {
    while let Err(failure) = clear_if_erased(port, user).await {
        port.back_off(u32::MAX, &failure).await;
        // The user's own server may be the one that fails. Their turn comes again.
        if !failure.temporary || failure.is(Code::HomeserverUnavailable) {
            return;
        }
    }
}

async fn clear_if_erased(port: &Port, user: &str) -> Result {
    let profile: Value = match port.request(Request::Profile { user: user.into() }).await {
        Err(failure) if failure.is_not_found() => Value::Null,
        profile => profile?,
    };
    if profile["displayname"].is_string() {
        return Ok(());
    }

    // Any `user_set` would take the mark from a deleted user.
    let query = json!({"users": [user], "consistency": "linearizable"});
    let profiles: Option<Profiles> = unless_denied(port.ask(None, "users", query).await)?;
    if profiles.unwrap_or_default().users.iter().any(|it| it.name.is_some()) {
        port.ask::<Value>(None, "user_set", json!({"user": user, "name": ""})).await?;
    }
    port.tables.table::<bool>(DEPARTED).delete(user);
    Ok(())
}
