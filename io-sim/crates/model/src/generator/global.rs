//! The fields of global rooms.

use serde_json::{Value, json};

use super::{Context, Generator};
use crate::call::Call;
use crate::global::changes_regions;
use crate::request::SETTINGS;
use crate::state::Room;

const UNKNOWN_REGION: &str = "moon";

impl Generator {
    /// Makes the combinations of members that global rooms need.
    pub(super) fn adapt_to_regions(&mut self, context: Context<'_>, call: &mut Call) {
        if call.method == "room_update" && call.is_set("immutable") && context.setup.regions.is_some() {
            // The room may be global when the call arrives, and no peer would ever confirm the update.
            call.members.as_object_mut().expect("it has one").remove("immutable");
        }

        if changes_regions(call) {
            let keeps_settings = self.percent(10);
            let members = call.members.as_object_mut().expect("it has one");
            members.retain(|name, _| name != "kind" && (keeps_settings || !SETTINGS.contains(&&**name)));
        } else if call.gives("regions") && self.percent(4) && context.frame_max >= 16 * 1024 {
            call.members["members"] = (0..49).map(|at| format!("{at:~<255}")).collect();
        } else if call.method == "react" && self.percent(60) {
            // Reactions pile up on one message, towards their limit.
            let room = context.state().rooms.get(call.room()).filter(|room| room.regions.is_some());
            if let Some((seq, ..)) = room.and_then(|room| room.reactions.first()) {
                call.members["seq"] = json!(seq);
                call.members["emoji"] = format!(":{}:", self.below(20)).into();
            }
        }
    }

    pub(super) fn of_global_rooms(
        &mut self,
        context: Context<'_>,
        room: &Room,
        call: &Call,
        name: &str,
    ) -> Option<Value> {
        let (configured, is_global) = (context.setup.regions.as_ref(), room.regions.is_some());
        match (call.method, name) {
            ("room_update", "regions") => {
                let fits = is_global && call.is_admin() && !call.gives("detach");
                self.percent(if fits { 70 } else { 2 }).then(|| {
                    let is_attached = |peer: &String| {
                        room.regions.as_ref().is_some_and(|it| it.peers.get(peer) == Some(&false))
                    };
                    let peers = configured.iter().flat_map(|it| it.peers.keys());
                    let peers = peers.filter(|peer| self.percent(if is_attached(peer) { 95 } else { 40 }));
                    peers
                        .map(String::as_str)
                        .chain([configured.map_or(UNKNOWN_REGION, |it| it.own.as_str())])
                        .collect()
                })
            }
            (_, "regions") => self.percent(if configured.is_some() { 45 } else { 2 }).then(|| {
                let mut names = Vec::from_iter(configured.filter(|_| self.percent(95)).map(|it| &it.own));
                names.extend(configured.iter().flat_map(|it| it.peers.keys()).filter(|_| self.percent(50)));
                let unknown = (names.is_empty() || self.percent(5)).then_some(UNKNOWN_REGION);
                names.into_iter().map(String::as_str).chain(unknown).collect()
            }),
            (_, "detach") if !self.percent(if is_global && call.is_admin() { 55 } else { 4 }) => None,
            (_, "home") if !self.percent(if is_global { 8 } else { 1 }) => None,
            (_, "to" | "detach" | "home") => {
                let regions = room.regions.as_ref().filter(|_| self.percent(85)).or(configured);
                let peer = self.pick_any(regions.iter().flat_map(|it| it.peers.keys()));
                Some(peer.map_or(UNKNOWN_REGION, String::as_str).into())
            }
            ("export", "after") if self.percent(90) => None,
            ("export", "after") | (_, "batch" | "position") => Some(self.pick(&["AAAA", "no base64"]).into()),
            (_, "order") => self.percent(50).then(|| self.pick(&["merged", "merged", "arrival"]).into()),
            ("history", "after") => {
                let chance = if call.text("order") == "merged" { 25 } else { 2 };
                self.percent(chance).then(|| self.position(room, call).into())
            }
            _ => self.of_encryption(context, room, call, name),
        }
    }
}
