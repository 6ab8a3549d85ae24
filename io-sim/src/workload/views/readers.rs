//! The calls whose results an application reads, and the SDK's readers, which make several calls.
//!
//! Each gives a summary of its typed result, which must equal the [one from its replies](super::replies::summary).

use serde_json::{Value, json};
use tigerchat_client_sim::{Client, Commands, DeletionState, DeviceUpdate, Entry, Result, SignedUrl};

use super::app::App;
use super::replies::{PAGES_MAX, certificate_of};
use super::turn::Turn;
use super::{BACKEND, USERS};

/// Each user has one device, because all tenants share their table.
const DEVICE: &str = "0123456789abcdef0123456789abcdef";
const PACKAGE: &str = "AAAAAAAAAAAA";

impl App {
    pub(super) fn read_as_user(&mut self, turn: &mut Turn<'_, '_>, room: &'static str) {
        match turn.scene.random.below(10) {
            0..3 => self.read(turn, "users", json!({"users": USERS}), profiles),
            3..6 => self.set_device(turn),
            6..8 => self.read(turn, "devices", json!({"users": USERS}), devices),
            8 => {
                let params = json!({"room": room, "size": 2, "sha256": "s", "content_type": "t"});
                self.read(turn, "upload", params, |it| url(it.upload_url(room, 2, "s", "t")));
            }
            _ => {
                let params = json!({"room": room, "seq": 2, "attachment": "a", "name": "n"});
                self.read(turn, "download", params, |it| url(it.download_url(room, 2, "a", "n")));
            }
        }
    }

    pub(super) fn read_as_backend(&mut self, turn: &mut Turn<'_, '_>, room: &'static str) {
        assert_eq!(self.name, BACKEND, "these methods need a server token that acts as itself");
        let user = turn.pick(&USERS);
        match turn.scene.random.below(5) {
            0 => self.read(turn, "user_deletion", json!({"user": user}), |it| deletion(it, user)),
            1..3 => self.read(turn, "user_export", json!({"user": user}), |it| export(it, user)),
            _ => {
                let limit = turn.pick(&[1, 3, 8]);
                let params = json!({"after": "start", "prefix": room, "limit": limit});
                self.read(turn, "changes", params, |it| changes(it, room, limit));
            }
        }
    }

    /// A version always has the same content, so a listing can be judged whichever updates a fork has lost.
    fn set_device(&mut self, turn: &mut Turn<'_, '_>) {
        let version = turn.pick(&[1, 1, 2]);
        let mut update = DeviceUpdate::new(DEVICE, version);
        let mut params = json!({"device": DEVICE, "version": version});
        if version == 1 {
            update = update.certificate(&certificate_of(self.name));
            params["certificate"] = json!(certificate_of(self.name));
        } else {
            update = update.last_resort(PACKAGE).key_packages(&[PACKAGE], false);
            params["last_resort"] = json!(PACKAGE);
            params["key_packages"] = json!([PACKAGE]);
            params["replace"] = json!(false);
        }
        self.call(turn, "device_set", params, |it| it.device_set(update));
    }
}

async fn profiles(client: Client) -> Result<Value> {
    Ok(client.users(&USERS).await?.iter().map(|it| json!([it.user, it.name])).collect())
}

async fn devices(client: Client) -> Result<Value> {
    let page = client.devices(&USERS).await?;
    let devices = page.users.iter().flat_map(|it| &it.devices);
    Ok(devices.map(|it| json!([it.certificate, it.version, it.key_packages, it.last_resort])).collect())
}

async fn url(outcome: impl Future<Output = Result<SignedUrl>>) -> Result<Value> {
    let signed = outcome.await?;
    let headers = Vec::from_iter(signed.headers.iter().map(|it| json!({"name": it.name, "value": it.value})));
    Ok(json!([[signed.url, signed.expires_at, signed.attachment, headers]]))
}

async fn deletion(client: Client, user: &str) -> Result<Value> {
    Ok(json!([client.user_deletion(user).await?.state == DeletionState::None]))
}

async fn export(client: Client, user: &str) -> Result<Value> {
    let mut reader = client.user_export(user);
    let mut rows = Vec::new();
    for _ in 0..PAGES_MAX {
        let Some(page) = reader.next_page().await? else { break };
        rows.push(json!([page.profile.map(|it| it.user), page.blocks]));
        rows.extend(page.rooms.iter().map(|it| json!([it.room, it.role, it.read.unwrap_or(0)])));
        rows.extend(page.entries.iter().map(|it| entry(&it.room, &it.event)));
    }
    Ok(rows.into())
}

/// It ends once it has caught up, because a wait for news is longer than the timeouts of a run.
async fn changes(client: Client, prefix: &str, limit: u32) -> Result<Value> {
    let mut reader = client.changes("start").prefix(prefix).limit(limit);
    let mut rows = Vec::new();
    for _ in 0..PAGES_MAX {
        let page = reader.next_page().await?;
        rows.extend(page.items.iter().map(|it| match &it.event {
            Some(event) => entry(&it.room, event),
            None => json!([it.room, it.deleted, it.gap.or(it.trimmed).map_or(0, |removal| removal.first)]),
        }));
        if !page.more {
            break;
        }
    }
    Ok(rows.into())
}

fn entry(room: &str, event: &Entry) -> Value {
    json!([room, event.epoch, event.seq, event.author])
}
