//! Messages with attachments, which the Rust SDK publishes in one region. The audit asks every region for their URLs.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;

use serde_json::{Value, json};
use tigerchat_client_sim::{Attachment, Client, Commands, Error, PublishOptions};

use super::calls::ROOMS;
use super::clients::USERS;
use super::extensions::{self, Extension, Probe};
use super::sdk::SdkClient;
use super::{OWN, Relays, Stage};
use crate::observe::global::{Audit, GlobalEvent, Id};
use crate::observe::history::clients::ClientEvent;
use crate::observe::tally::Tally;
use crate::workload::views::turn::ready;
use crate::world::World;
use crate::world::random::{Ppm, Random};

const ROOM: &str = ROOMS[0];
const FILES_MAX: usize = 4;
/// The further files that are sent just before a loss, so that some return without their uploads.
const FILES_BEFORE_LOSS: usize = 3;
const FILE_BYTES: u64 = 100;
/// The share of bursts with an upload.
const UPLOADS: Ppm = 400_000;
/// From this shard release on, a message that returns from a peer takes its uploads back.
const REBINDING_RELEASE: u32 = 4;

type Sending = Pin<Box<dyn Future<Output = Result<(), Error>>>>;

struct Files {
    random: Random,
    sending: Option<Sending>,
    /// The files to send without waiting for a burst.
    urgent: usize,
    client: SdkClient,
    /// The attachment of each message that the client's region has had.
    files: BTreeMap<Id, String>,
    /// The number of changes to any copy at the last search for such messages.
    changes: u64,
    /// The client's region has been without the room after it had a file.
    has_lost_room: bool,
    /// The client's region has run an earlier release than [`REBINDING_RELEASE`] after a restore or a fork.
    has_lost_before_upgrade: bool,
}

impl fmt::Debug for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Files({:?})", self.files)
    }
}

impl World<'_> {
    /// Call it after the relays and the store have been added.
    pub(crate) fn sample_global_files(&mut self, seed: u64) {
        let Some(relays) = &mut self.users.relays else { return };
        let Some(mut random) = extensions::sample(seed, "global files") else { return };

        let client = SdkClient::start(USERS[0], &mut random);
        relays.extensions.push(Box::new(Files {
            random,
            sending: None,
            urgent: 0,
            client,
            files: BTreeMap::new(),
            changes: 0,
            has_lost_room: false,
            has_lost_before_upgrade: false,
        }));
        relays.peers.values_mut().for_each(|peer| peer.world.add_global_store(seed));
        self.add_global_store(seed);
    }
}

/// The text has no mark for the search of disks, because a fork can store the message twice.
async fn send_file(client: Client) -> Result<(), Error> {
    let digest = "ab".repeat(32);
    let signed = client.upload_url(ROOM, FILE_BYTES, &digest, "image/png").await?;

    let files = Attachment::all_in(
        &json!({"attachments": [{"id": signed.attachment, "size": FILE_BYTES, "sha256": digest}]}),
    );
    assert_eq!(files.len(), 1, "the SDK accepts the id that an edge gives");
    client.publish_with(ROOM, "a file", PublishOptions::default().attachments(&files)).await?;
    Ok(())
}

impl Files {
    fn find_messages(&mut self, relays: &Relays) {
        let copies = relays.copies(self.client.region).borrow();
        self.has_lost_room |= copies.copy(ROOM).is_none() && !self.files.is_empty();
        self.has_lost_before_upgrade |=
            relays.has_lost_history(self.client.region) && copies.release() < REBINDING_RELEASE;

        for entry in copies.copy(ROOM).into_iter().flat_map(|copy| &copy.entries) {
            if let Some(body) = entry.body.as_ref().filter(|it| it.starts_with(r#"{"attachments""#)) {
                self.files.entry(entry.id).or_insert_with(|| {
                    let body: Value = serde_json::from_str(body).expect("it is JSON");
                    Attachment::all_in(&body).pop().expect("the SDK reads its own description").id
                });
            }
        }
    }

    /// The exception that allows a wrong answer. Only the region of the upload has a row that can cause one.
    fn exception(&self, relays: &Relays, probe: &Probe) -> Option<&'static str> {
        let is_refused = probe.answer["error"]["name"] == "attachment_unknown";
        let is_signed = probe.answer["download"]["url"].is_string();
        let messages = self.files.values().filter(|file| probe.request["attachment"] == **file).count();

        if probe.region != self.client.region {
            None
        } else if (is_refused || is_signed) && messages > 1 && relays.has_lost_history(probe.region) {
            Some("global-file-named-twice")
        } else if is_refused && self.has_lost_room && relays.dead.is_some() {
            Some("global-file-of-void-deletion")
        } else {
            (is_refused && self.has_lost_before_upgrade).then_some("global-file-before-upgrade")
        }
    }
}

impl Extension for Files {
    fn act(&mut self, relays: &mut Relays) {
        let may_send = self.sending.is_none() && self.files.len() < FILES_MAX;
        if may_send && relays.has_room(self.client.region, ROOM) && self.random.chance(UPLOADS) {
            self.sending = Some(Box::pin(send_file(self.client.process.client().clone())));
        }
    }

    fn on_coming_loss(&mut self) {
        if self.client.region == OWN {
            self.urgent = FILES_BEFORE_LOSS;
        }
    }

    fn run(&mut self, relays: &mut Relays) {
        if std::mem::replace(&mut self.changes, relays.changes) != relays.changes {
            self.find_messages(relays);
        }
        if relays.stage != Stage::Faults {
            return self.client.hang_up(relays);
        }

        if self.urgent > 0 && self.sending.is_none() && relays.has_room(OWN, ROOM) {
            self.urgent -= 1;
            self.sending = Some(Box::pin(send_file(self.client.process.client().clone())));
        }

        // The faults allow any outcome.
        let entered = self.client.process.enter(relays.now);
        if self.sending.as_mut().and_then(ready).is_some() {
            self.sending = None;
        }
        drop(entered);
        self.client.run(relays);
    }

    fn probes(&self, _: &Relays, audits: &[Audit]) -> Vec<Probe> {
        let mut probes = Vec::new();
        for audit in audits.iter().filter(|it| it.room == ROOM) {
            for (id, file) in &self.files {
                let id = format!("{id:?}");
                if let Some(message) = audit.merged.iter().find(|it| it["origin"]["id"] == id) {
                    let request = json!({"room": ROOM, "attachment": file, "seq": message["seq"]});
                    probes.push(Probe::new(audit.region, "download", request));
                }
            }
        }
        probes
    }

    fn check(&mut self, relays: &mut Relays, audits: &[Audit], probes: &[Probe]) -> Result<(), String> {
        for probe in probes.iter().filter(|it| it.method == "download") {
            let copy = audits.iter().filter(|it| it.region == probe.region && it.room == ROOM);
            let message = copy.flat_map(|it| &it.merged).find(|it| it["seq"] == probe.request["seq"]);
            let message = message.expect("the probe is for one of them");

            let is_right = match message["body"]["attachments"][0]["id"].as_str() {
                Some(file) => probe.answer["download"]["url"] == format!("global/{file}"),
                None => probe.answer["error"]["name"] == "attachment_unknown",
            };
            if is_right {
                relays.record(probe.region, GlobalEvent::Checked("downloads"));
            } else if let Some(name) = self.exception(relays, probe) {
                relays.events.push(ClientEvent::Tally(Tally::Excused(name)));
            } else {
                return Err(format!("{}, for the message {message}", probe.describe()));
            }
        }
        Ok(())
    }
}
