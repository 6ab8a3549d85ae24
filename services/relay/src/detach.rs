//! `tigerchat-relay detach`. It can be repeated after any failure.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};
use tigerchat_protocol::errors::ErrorCode;
use tigerchat_service::connection::Connection;
use tigerchat_service::{Code, Result};

use crate::config::{Config, check_name};
use crate::login::login;

pub(crate) async fn run(path: &Path, dead: &str, is_confirmed: bool) -> Result<()> {
    let config = check_name(dead).and_then(|()| Config::load(path))?;
    let (own, mut attempt) = (&config.own, Err(Code::ControlFailed.error("the region has no address")));
    for url in &own.cluster.urls {
        if attempt.is_err() {
            attempt = login(own, url, &[dead]).await;
        }
    }
    let (mut connection, mut rooms, mut homes) = (attempt?, 0, 0);
    for room in global_rooms(&mut connection).await? {
        let info = match connection.ask("room_info", json!({"room": room})).await {
            Err(error) if error.kind() == Some(ErrorCode::RoomUnknown) => continue,
            info => info?,
        };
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
