//! The files of the relays' messages that have returned after a fork had lost their uploads.
//!
//! Invariant: after `attachments check --remove-unknown`, a shard has the row of each, so that its erasure removes it (I96).

use serde_json::Value;
use tigerchat_core::chat::comparison::{Comparison, ObjectState, StoredObject};
use tigerchat_core::fork::lost_uploads;
use tigerchat_core::machine::Machine as _;
use tigerchat_core::wire::chat::KIND_MESSAGE;
use tigerchat_core::wire::stores::AttachmentPage;

use crate::observe::global::REGIONS;
use crate::observe::observer::AllBlocks;
use crate::operator::console::Console;
use crate::workload::relays::TENANT;
use crate::world::World;

impl World<'_> {
    /// Returns false if it must be repeated because a shard does not answer.
    pub(super) fn reclaim_returned_files(&mut self) -> bool {
        let store = self.store();
        if !store.custody.has_lost_history || !store.tenants.contains(&TENANT) {
            return true;
        }

        let Some(files) = self.own_global_files() else { return false };
        if files.is_empty() {
            return true;
        }

        let Some(mut comparison) = self.compare_files(&files) else { return false };
        let lost = Vec::from_iter(comparison.objects(ObjectState::UnknownGlobal).copied());
        let shards = Vec::from_iter(self.cluster.seen.directory.data_shards().map(|it| it.id));
        let is_upgraded = |shard| {
            let state = self.current_leader(shard).and_then(|it| self.view_of(it));
            state.is_some_and(|it| AttachmentPage::is_in_release(it.release))
        };
        if lost.is_empty() || !shards.iter().copied().all(is_upgraded) {
            return true;
        }

        let nodes = self.active_nodes();
        let mut console = Console::new(self, &nodes);
        console.note(format!("settles {} lost uploads", lost.len()));
        if lost_uploads::settle(&mut console, &shards, &mut comparison).is_err() {
            return false;
        }

        let Some(after) = self.compare_files(&files) else { return false };
        if let Some(object) = after.objects(ObjectState::UnknownGlobal).next() {
            self.fail_store(format!("no shard knows {object}, although its message has returned"));
        }
        true
    }

    /// The files of the intact messages that this region has written.
    fn own_global_files(&self) -> Option<Vec<String>> {
        let mut files = Vec::new();
        for shard in self.shards() {
            let chat = self.replica(self.primary_of(shard)?)?.machine();
            let mut disks = self.blocks_of(shard);
            let blocks = &mut AllBlocks { forest: chat.forest(), disks: &mut disks };

            for room in chat.rooms().filter(|room| room.tenant == TENANT) {
                let read = chat.messages_with_origins(TENANT, room.name, blocks, &mut |entry, origin| {
                    let is_intact = entry.kind == KIND_MESSAGE && entry.erased.is_none();
                    if is_intact && origin.is_some_and(|(_, region, _)| region == REGIONS[0]) {
                        let body: Value = serde_json::from_slice(entry.body).unwrap_or_default();
                        files.extend(body["attachments"][0]["id"].as_str().map(String::from));
                    }
                });
                read.ok()?;
            }
        }
        Some(files)
    }

    /// The relays' clients put no objects, so each file stands for its object.
    fn compare_files(&self, files: &[String]) -> Option<Comparison> {
        let mut comparison = self.list_shards()?;
        for marker in &self.users.store.as_ref()?.custody.markers {
            comparison.add_object(marker.clone());
        }
        for file in files {
            comparison.add_object(StoredObject { name: format!("global/{file}"), ..StoredObject::default() });
        }
        Some(comparison)
    }
}
