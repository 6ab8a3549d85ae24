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
use super::{Relays, Stage};
use crate::observe::global::{Audit, GlobalEvent, Id};
use crate::workload::views::turn::ready;
use crate::world::World;
use crate::world::random::{Ppm, Random};

const ROOM: &str = ROOMS[0];
const FILES_MAX: usize = 4;
const FILE_BYTES: u64 = 100;
/// The share of bursts with an upload.
const UPLOADS: Ppm = 400_000;

type Sending = Pin<Box<dyn Future<Output = Result<(), Error>>>>;

struct Files {
    random: Random,
    sending: Option<Sending>,
    client: SdkClient,
    /// The attachment of each message that the client's region has had.
    files: BTreeMap<Id, String>,
    /// The number of changes to any copy at the last search for such messages.
    changes: u64,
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
            client,
            files: BTreeMap::new(),
            changes: 0,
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
        for entry in copies.copy(ROOM).into_iter().flat_map(|copy| &copy.entries) {
            if let Some(body) = entry.body.as_ref().filter(|it| it.starts_with(r#"{"attachments""#)) {
                self.files.entry(entry.id).or_insert_with(|| {
                    let body: Value = serde_json::from_str(body).expect("it is JSON");
                    Attachment::all_in(&body).pop().expect("the SDK reads its own description").id
                });
            }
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

    fn run(&mut self, relays: &mut Relays) {
        if std::mem::replace(&mut self.changes, relays.changes) != relays.changes {
            self.find_messages(relays);
        }
        if relays.stage != Stage::Faults {
            return self.client.hang_up(relays);
        }

        // The faults allow any outcome.
        let entered = self.client.process.enter(relays.now);
        if self.sending.as_mut().and_then(ready).is_some() {
            self.sending = None;
        }
        drop(entered);
        self.client.run(relays);
    }

    fn probes(&self, relays: &Relays, audits: &[Audit]) -> Vec<Probe> {
        // A message that returns from a peer, after a loss or a void deletion, is not bound to its upload again.
        let origin = self.client.region;
        let may_be_unbound = relays.has_lost_history(origin) || relays.dead.is_some();

        let mut probes = Vec::new();
        for audit in audits.iter().filter(|it| it.room == ROOM && !(it.region == origin && may_be_unbound)) {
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
            if !is_right {
                return Err(format!("{}, for the message {message}", probe.describe()));
            }
            relays.record(probe.region, GlobalEvent::Checked("downloads"));
        }
        Ok(())
    }
}
