//! The command `link`.
//!
//! Invariant: the record is stored last. A crash before that leaves at most a Matrix room that has only the bot.

use alloc::rc::Rc;
use alloc::string::String;
use alloc::{format, vec};

use serde_json::json;

use super::{Ending, Link, Notice, Record};
use crate::chat::{Page, RoomInfo};
use crate::failure::{Code, Result, unless_refused};
use crate::matrix::Request;
use crate::matrix::state::{self, RoomState};
use crate::output::{Direction, Output};
use crate::recovery::{Recovery, registry};
use crate::scheduler::{NEVER, Task};
use crate::shared::{Port, Shared};

const ATTEMPTS: u32 = 8;
const BOT_NAME: &str = "TigerChat bridge";

#[derive(Debug)]
pub(crate) struct Order {
    pub(crate) ticket: u64,
    pub(crate) room: String,
    pub(crate) to: Option<String>,
    pub(crate) via: Option<String>,
}

/// One at a time, so that two orders cannot link the same room.
pub(crate) async fn serve_orders(port: Port) {
    loop {
        let order = port.orders.borrow_mut().pop_front();
        let Some(order) = order else {
            port.wait(NEVER).await;
            continue;
        };
        let mut attempts = 1;
        let result = loop {
            match link_and_list(&port, &order).await {
                Err(failure) if failure.temporary && attempts < ATTEMPTS => {
                    port.back_off(attempts, &failure).await;
                }
                result => break result,
            }
            attempts += 1;
        };
        port.output(Output::Linked(order.ticket, result.map(|link| link.status(&port, port.now()))));
    }
}

async fn link_and_list(port: &Port, order: &Order) -> Result<Rc<Link>> {
    registry::wait(port, None).await?;
    let link = link(port, order).await?;
    // The link exists, and waits by itself if the homeserver fails now.
    drop(registry::wait(port, Some(&link)).await);
    Ok(link)
}

async fn link(port: &Port, Order { room, to, via, .. }: &Order) -> Result<Rc<Link>> {
    if let Some(link) = port.link_of(room).filter(|it| it.room == *room) {
        let (address, is_created) = (link.record().address.clone(), link.record().is_created);
        let is_same = to.as_ref().map_or(is_created, |to| *to == address || *to == link.matrix_room());
        let cause = format!("the room is linked to {address}: unlink it first");
        if !is_same {
            return Err(Code::AlreadyLinked.failure(cause));
        }
        link.expect_invitation(port);
        return Ok(link);
    }
    if port
        .links
        .borrow()
        .values()
        .any(|it| it.room == *room && it.record().ending != Some(Ending::Redacting))
    {
        return Err(Code::UnlinkPending.failure("the room's last link is still being removed: see `status`"));
    }
    if !port.scheduler.borrow().is_connected {
        return Err(Code::ClusterUnavailable.failure("the bridge is not connected to the cluster"));
    }
    let cluster = port.logged_in().await.cluster;
    let info: RoomInfo =
        port.ask(None, "room_info", json!({"room": room, "consistency": "linearizable"})).await?;
    let is_private = check_room(room, &info, to.is_some())?;
    port.check_rights(room).await?;
    let (matrix_room, address) = match to {
        Some(to) => (adopt(port, to, via.clone(), false).await?, to.clone()),
        None => create(port, room, &info).await?,
    };
    let tag = format!("{:016x}", port.random());
    let token = port.timeline(&matrix_room, None, true).await?.start;
    let token =
        Some(token.ok_or_else(|| Code::HomeserverUnavailable.failure("expected a position in the room"))?);
    let query = json!({"room": room, "epoch": info.epoch, "limit": 1, "consistency": "linearizable"});
    let newest: Page = port.ask(None, "history", query).await?;
    let text =
        format!("This room is now bridged to the TigerChat room {room}. Messages are copied both ways.");
    let notice = port.notify(&matrix_room, &tag, &text).await?;
    let since_event = port.event(&matrix_room, &notice).await?.map_or(0, |it| it.time());
    let text =
        format!("This room is now bridged to the Matrix room {address}. Messages are copied both ways.");
    let record = Record {
        room: room.clone(),
        epoch: info.epoch,
        is_private,
        is_created: to.is_none(),
        address,
        matrix_rooms: vec![matrix_room],
        tag,
        after_entry: newest.messages.last().map_or(0, |it| it.time),
        since_event,
        next: newest.head + 1,
        chain: newest.chain,
        cluster,
        notices: vec![Notice { id: port.random(), is_for_matrix: false, text }],
        recovery: Recovery { first_token: token.clone(), ..Recovery::default() },
        token,
        ..Record::default()
    };
    let id = links_made(port) + 1;
    port.tables.table("bridge").put("links", &id);
    let link = super::add(port, id, record);
    link.update(port, |_| {});
    port.wake(Task::Changes);
    Ok(link)
}

pub(crate) fn set_admin(shared: &Shared, room: &str, admin: Option<&str>) -> Result {
    let link = shared.link_of(room).filter(|it| it.room == room);
    let link = link.ok_or_else(|| Code::NotLinked.failure("the room has no link"))?;
    if !link.record().is_created {
        return Err(Code::AdminUnfit.failure("an existing or upgraded Matrix room has its own admins"));
    }
    if admin.is_some_and(|it| !shared.names.is_matrix_user(it)) {
        return Err(
            Code::AdminUnfit.failure("the admin must be a Matrix user, and neither the bot nor a ghost")
        );
    }

    link.update(shared, |it| it.admin = admin.map(String::from));
    link.compare_at.set(0);
    shared.wake(Task::Link(link.id, Direction::ToMatrix));
    Ok(())
}

pub(crate) fn links_made(shared: &Shared) -> u64 {
    shared.tables.table("bridge").get("links").unwrap_or(0)
}

/// Returns whether the room is private.
fn check_room(room: &str, info: &RoomInfo, is_adopting: bool) -> Result<bool> {
    let is_private = info.kind != "open";
    let cause = if info.encrypted {
        "the room is end-to-end encrypted, so the bridge cannot read it"
    } else if room.starts_with('@') {
        "direct rooms and the room of reports cannot be linked"
    } else if is_private && is_adopting {
        "a private room links only to a Matrix room that the bridge creates: leave --to out"
    } else {
        return Ok(is_private);
    };
    Err(Code::RoomUnfit.failure(cause))
}

/// Returns the new room's id and alias.
async fn create(port: &Port, room: &str, info: &RoomInfo) -> Result<(String, String)> {
    let alias = port.names.alias(room);
    let alias =
        alias.ok_or_else(|| Code::RoomUnfit.failure("the room's name is too long for a Matrix alias"))?;
    let title = if info.title.is_empty() { room } else { &info.title };
    let id = port.create(state::creation(info.kind != "open", title)).await?;
    unless_refused(port.execute(Request::SetName { sender: port.names.bot(), name: BOT_NAME.into() }).await)?;
    unless_refused(port.execute(Request::DeleteAlias { alias: alias.clone() }).await)?;
    port.execute(Request::SetAlias { alias: alias.clone(), room: id.clone() }).await?;
    let canonical = json!({"alias": alias});
    let canonical =
        Request::SetState { room: id.clone(), kind: "m.room.canonical_alias", content: canonical };
    unless_refused(port.execute(canonical).await)?;
    Ok((id, alias))
}

/// Joins an existing room, and returns its id if it can be linked. `via` is a server that is in the room.
pub(crate) async fn adopt(
    port: &Port,
    address: &str,
    via: Option<String>,
    is_upgrade: bool,
) -> Result<String> {
    let bot = port.names.bot();
    let advice = match via {
        _ if is_upgrade => "invite it to the upgraded room",
        None if address.starts_with('!') => {
            "check the id, name a server of the room with --via, or invite it"
        }
        _ => "check the address, or invite it",
    };

    let id = port.create(Request::Join { sender: bot.clone(), room: address.into(), via }).await;
    let id = id.map_err(|failure| match failure {
        failure if failure.is_refusal() => Code::MatrixRoomUnfit
            .failure(format_args!("{bot} cannot join the Matrix room: {advice} ({})", failure.message)),
        failure => failure,
    })?;
    let state = RoomState::read(port, &id).await?;
    // The link passes through a room that has been upgraded again.
    if !(is_upgrade && state.is_replaced()) {
        state.check(&bot, false)?;
    }
    match port.links.borrow().values().find(|it| it.matrix_room() == id) {
        Some(other) if other.record().ending.is_some() => {
            Err(Code::UnlinkPending
                .failure("the Matrix room's last link is still being removed: see `status`"))
        }
        Some(other) => {
            Err(Code::AlreadyLinked.failure(format_args!("the Matrix room is linked to {}", other.room)))
        }
        None => Ok(id),
    }
}
