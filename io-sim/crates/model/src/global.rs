//! Global rooms, as far as one cluster shows them. No peer ever answers, so nothing is imported or confirmed, the
//! merged order is that of arrival, and retention does not wait.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::call::Call;
use crate::json::{self, Members as _};
use crate::refusals::Refusals;
use crate::request::SETTINGS;
use crate::state::{Entry, Room};
use crate::{Setup, Verdict, require};

pub(crate) const RELAY_METHODS: [&str; 3] = ["export", "import", "confirm"];
const NAMES_MAX: usize = 12 * 1024;
const INVALID: &str = "region_invalid";

/// The regions of a cluster or of a room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Regions {
    pub(crate) own: String,
    /// Whether each is detached.
    pub(crate) peers: BTreeMap<String, bool>,
}

impl Regions {
    pub(crate) fn of_session(session: &Value) -> Option<Self> {
        let peers = json::names(&session["peers"]).map(|peer| (peer.into(), false)).collect();
        Some(Self { own: session["region"].as_str()?.into(), peers })
    }

    /// Those that a `room_create` names, if they are valid.
    pub(crate) fn of_creation(setup: &Setup, call: &Call) -> Option<Self> {
        let (mut regions, named) = (setup.regions.clone()?, BTreeSet::from_iter(call.names("regions")));
        regions.peers.retain(|peer, _| named.contains(&**peer));
        let count = call.names("regions").count();
        (named.contains(&*regions.own) && regions.peers.len() + 1 == count && (2..=4).contains(&count))
            .then_some(regions)
    }
}

impl Room {
    fn attached_peers(&self) -> impl Iterator<Item = &String> {
        let peers = self.regions.iter().flat_map(|regions| &regions.peers);
        peers.filter(|(_, is_detached)| !**is_detached).map(|(peer, _)| peer)
    }

    /// After a fork, a global room withholds its text until its peers have answered or are detached.
    pub(crate) fn await_peers(&mut self) {
        self.awaited = Some(self.attached_peers().cloned().collect());
    }

    pub(crate) fn withholds_text(&self) -> bool {
        let is_awaited = |peer| self.awaited.as_ref().is_some_and(|awaited| awaited.contains::<String>(peer));
        self.attached_peers().any(is_awaited)
    }

    pub(crate) fn shown_title(&self) -> &str {
        if self.withholds_text() { "" } else { &self.settings.title }
    }
}

pub(crate) fn changes_regions(call: &Call) -> bool {
    call.method == "room_update" && ["regions", "detach", "home"].iter().any(|name| call.gives(name))
}

pub(crate) fn check_request(call: &Call, setup: &Setup, refusals: &mut Refusals) {
    if call.gives("regions") {
        refusals.when(!(2..=4).contains(&call.names("regions").count()), "malformed");
        refusals.when(Regions::of_creation(setup, call).is_none(), INVALID);
        refusals.when(call.names("members").map(str::len).sum::<usize>() > NAMES_MAX, "malformed");
    }
    let changes_regions = changes_regions(call);
    refusals.when(call.gives("regions") && (call.gives("detach") || call.gives("home")), "malformed");
    refusals.when(changes_regions && SETTINGS.iter().any(|name| call.gives(name)), "malformed");
    refusals.when(changes_regions && !call.is_admin(), "forbidden");
    let is_peer = setup.regions.as_ref().is_some_and(|it| it.peers.contains_key(call.text("to")));
    refusals.when(call.gives("to") && !is_peer, INVALID);
    // Only a peer can make a valid batch or position.
    refusals.when(call.gives("batch"), "batch_invalid");
    refusals.when(call.gives("to") && (call.gives("after") || call.gives("position")), "malformed");
}

pub(crate) fn check_update(room: &Room, call: &Call, refusals: &mut Refusals) {
    let is_peer = room.regions.as_ref().is_some_and(|it| it.peers.contains_key(call.text("detach")));
    refusals.when(call.gives("detach") && !is_peer, INVALID);
    // The home is this region, which is not detached.
    refusals.when(call.gives("home"), INVALID);
    refusals.when(room.regions.is_some() && call.is_set("retain_until_read"), INVALID);

    let named = BTreeSet::from_iter(call.names("regions"));
    let can_have_them = room.regions.as_ref().is_some_and(|it| {
        let detached = it.peers.values().filter(|is_detached| **is_detached).count();
        named.len() + detached <= 4
            && it.peers.iter().all(|(peer, is_detached)| named.contains(&**peer) != *is_detached)
    });
    refusals.when(call.gives("regions") && !can_have_them, INVALID);
}

/// A room of release 3 gains no region until it has learned that its peers are upgraded, and here they never answer.
pub(crate) fn check_peer_releases(room: &Room, call: &Call, setup: &Setup, refusals: &mut Refusals) {
    let has_peers = room.regions.as_ref().is_some_and(|it| it.peers.values().any(|is_detached| !is_detached));
    refusals.perhaps(call.gives("regions") && has_peers && room.epoch <= setup.release_3_through, INVALID);
}

/// Returns whether an update names a region that the room lacked.
pub(crate) fn add_regions(room: &mut Room, call: &Call) -> bool {
    let is_waiting = room.withholds_text();
    let Some(Regions { own, peers }) = &mut room.regions else { return false };
    let before = peers.len();
    peers.extend(call.names("regions").filter(|it| *it != own.as_str()).map(|it| (it.to_owned(), false)));
    let has_grown = peers.len() > before;

    if is_waiting {
        room.await_peers();
    }
    has_grown
}

/// Returns whether the peer was still attached.
pub(crate) fn detach(room: &mut Room, peer: &str) -> bool {
    room.regions.as_mut().and_then(|it| it.peers.insert(peer.into(), true)) == Some(false)
}

/// `has_ended` means that an earlier room of this name was global, so that its deletion is announced.
pub(crate) fn judge_export(
    room: &Room,
    has_ended: bool,
    call: &Call,
    outcome: &Result<Value, Value>,
) -> Verdict {
    let Some(&is_detached) = room.regions.as_ref().and_then(|it| it.peers.get(call.text("to"))) else {
        return match outcome {
            Ok(result) if has_ended => check_announcement(result, false),
            _ => Refusals::only("room_unknown").judge(outcome).map(drop),
        };
    };
    let Some(result) = Refusals::default().judge(outcome)? else { return Ok(()) };
    check_announcement(result, !is_detached)?;
    result.has_known("lag", (!is_detached).then_some(room.head()))
}

/// Checks a batch without entries.
pub(crate) fn check_announcement(result: &Value, has_more: bool) -> Verdict {
    require!(!result.text("batch").is_empty(), "the batch is missing");
    result.has("position", Value::Null).and(result.has("more", has_more))
}

pub(crate) fn check_info(room: &Room, result: &Value) -> Verdict {
    let own = room.regions.as_ref().map(|it| &*it.own);
    result.has("region", own).and(result.has("home", own)).and(result.has("detached", Value::Null))?;
    let listed = json::items(&result["peers"]);
    let mut found =
        Vec::from_iter(listed.iter().map(|it| (it.text("region").to_owned(), it["detached"] == true)));
    found.sort();
    let expected = Vec::from_iter(room.regions.iter().flat_map(|it| it.peers.clone()));
    require!(found == expected, "expected the peers {expected:?}");
    let retained = (room.head() + 1).saturating_sub(result.number("first"));
    listed.iter().filter(|it| it["detached"] != true).try_for_each(|it| it.has("lag", retained))
}

pub(crate) fn check_origin(room: &Room, entry: &Entry, item: &Value) -> Verdict {
    let (Some(regions), origin) = (&room.regions, &item["origin"]) else {
        return item.has("origin", Value::Null);
    };
    origin.has("region", &*regions.own)?;
    origin.has("seq", entry.seq)?;
    // Times rise, so no stamp has to be raised.
    origin.has("stamp", item.number("time"))?;
    let id = origin.text("id");
    require!(id.len() == 32 && u128::from_str_radix(id, 16).is_ok(), "the id is not 32 hexadecimal digits");
    origin.has("superseded", Value::Null)
}
