//! The fields of encrypted rooms, devices and key packages.

use serde_json::{Value, json};

use super::{Context, Generator};
use crate::call::Call;
use crate::encryption;
use crate::state::Room;

impl Generator {
    pub(super) fn of_encryption(
        &mut self,
        context: Context<'_>,
        room: &Room,
        call: &Call,
        name: &str,
    ) -> Option<Value> {
        let mut devices =
            context.state().people.devices.of(call.members["user"].as_str().unwrap_or(call.user()));
        match name {
            "encrypted" => self
                .percent(if call.text("kind") == "open" || call.gives("regions") { 2 } else { 35 })
                .then_some(true.into()),
            "basis" => (call.method == "handshake" || self.percent(if room.is_encrypted { 95 } else { 1 }))
                .then(|| json!(if self.percent(90) { encryption::basis(room) } else { self.seq(room) })),
            "fence" | "replace" => self.percent(60).then(|| self.percent(70).into()),
            "user" if call.method == "device_remove" && self.percent(60) => {
                context.is_stateless().then(|| call.user().into())
            }
            "device" => {
                let known = self.pick_any(devices.map(|(id, _)| id.to_owned())).filter(|_| self.percent(80));
                Some(known.unwrap_or_else(|| format!("{:032x}", self.below(16))).into())
            }
            "version" => {
                let stored =
                    devices.find(|(id, _)| *id == call.text("device")).map_or(0, |(_, it)| it.version);
                Some(json!((stored + self.pick(&[0, 1, 1, 1, 1, 2])).max(1)))
            }
            "label" => (context.setup.has_accounts && self.percent(30)).then(|| self.base64(24)),
            "permanent" => (context.setup.has_accounts && self.percent(40)).then(|| self.percent(80).into()),
            "data" => Some(self.base64(12)),
            "certificate" => self.percent(90).then(|| self.base64(24)),
            "last_resort" => self.percent(60).then(|| self.base64(480)),
            "key_packages" => {
                self.percent(70).then(|| (0..=self.below(3)).map(|_| self.base64(240)).collect())
            }
            _ => self.of_people(context, room, call, name),
        }
    }

    /// Unique bytes, often exactly `most`.
    pub(super) fn base64(&mut self, most: usize) -> Value {
        self.serial += 1;
        let width = self.pick(&[12, most / 3 * 4]);
        format!("{:A<width$}", self.serial).into()
    }
}
