//! `tigerchat-relay detach`. It can be repeated after any failure.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};
use tigerchat_protocol::errors::ErrorCode;
use tigerchat_service::connection::Connection;
use tigerchat_service::{Code, Result};

use crate::config::{Config, Region, check_name};
use crate::login::login;

pub(crate) async fn run(path: &Path, dead: &str, is_confirmed: bool, accepts_loss: bool) -> Result<()> {
    let config = check_name(dead).and_then(|()| Config::load(path))?;
    let own = &config.own;
    if is_confirmed && !accepts_loss {
        require_carried(&config, dead).await?;
    }

    let mut connection = connect(own, dead).await?;
    let (mut rooms, mut homes) = (0, 0);
    for room in global_rooms(&mut connection).await? {
        let info = room_info(&mut connection, &room).await?;
        let is_peer = items(&info["peers"]).any(|it| it["region"] == dead && it["detached"] != true);
        let home = (info["home"] == dead).then_some(&own.name);
        if (!is_peer && home.is_none()) || info["detached"] == true {
            continue;
        }
        if is_confirmed {
            let members = json!({"room": room, "detach": dead, "home": home});
            connection.ask("room_update", members).await.map_err(|error| error.at(room.escape_debug()))?;
        }
        (rooms, homes) = (rooms + 1, homes + u64::from(home.is_some()));
    }
    if is_confirmed {
        println!("detached {dead} from {rooms} rooms, and made {} the home of {homes}", own.name);
    } else {
        println!("{dead} is in {rooms} rooms, and the home of {homes}. Add --yes to detach it permanently");
    }
    Ok(())
}

/// Fails if the region is alive after all, and has entries that a detachment would leave behind.
async fn require_carried(config: &Config, dead: &str) -> Result<()> {
    let own = config.own.name.as_str();
    let Some(region) = config.peers.iter().find(|it| it.name == dead) else { return Ok(()) };
    let Ok(mut connection) = connect(region, own).await else { return Ok(()) };

    let mut count = 0;
    let doubt = format!("{dead} still answers, so detaching it without a check needs --accept-loss");
    for room in global_rooms(&mut connection).await.map_err(|error| error.at(&doubt))? {
        let info = room_info(&mut connection, &room).await.map_err(|error| error.at(&doubt))?;
        let lag = items(&info["peers"]).find(|it| it["region"] == own).and_then(|it| it["lag"].as_u64());
        count += lag.unwrap_or(0);
    }

    if count > 0 {
        return Err(Code::ControlFailed.error(format_args!(
            "{dead} still answers, and has {count} entries that {own} may lack: let a relay carry them, or add --accept-loss"
        )));
    }
    Ok(())
}

/// Logs in at the first address that works.
async fn connect<'a>(region: &'a Region, peer: &str) -> Result<Connection<'a>> {
    let mut attempt = Err(Code::ControlFailed.error("the region has no address"));
    for url in &region.cluster.urls {
        if attempt.is_err() {
            attempt = login(region, url, &[peer]).await;
        }
    }
    attempt
}

/// It is `null` for a room that has been deleted since it was listed.
async fn room_info(connection: &mut Connection<'_>, room: &str) -> Result<Value> {
    match connection.ask("room_info", json!({"room": room})).await {
        Err(error) if error.kind() == Some(ErrorCode::RoomUnknown) => Ok(Value::Null),
        info => info,
    }
}

async fn global_rooms(connection: &mut Connection<'_>) -> Result<BTreeSet<String>> {
    let (mut rooms, mut page) = (BTreeSet::new(), json!({"more": true}));
    while page["more"] == true {
        page = connection.ask("changes", json!({"global": true, "after": page["cursor"]})).await?;
        if page["partial"] == true {
            return Err(Code::ControlFailed.error("a shard does not answer, so not all rooms are known"));
        }
        let heads = items(&page["items"]).filter(|it| it.get("head").is_some());
        rooms.extend(heads.filter_map(|it| it["room"].as_str().map(String::from)));
    }
    Ok(rooms)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
