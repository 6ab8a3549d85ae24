//! The comparison of a group with the members' devices, and the commit that removes the difference.
//!
//! Invariant: a message is encrypted only after such a comparison at its own basis. So whatever another member's commit
//! has added or removed, the message is for exactly the members' devices.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::Room;
use super::selection::{self, Candidate};
use crate::SECOND;
use crate::api::{Call, Event};
use crate::calls::Lane;
use crate::context::Context;
use crate::crypto::{Committed, Crypto, Group, Key, Proposals};
use crate::envelope::{HANDSHAKE, PART_BYTES, Payload, binding, digest, entry_key, group_prefix, hex};
use crate::failure::{Cause, Failure};
use crate::identity::Credential;
use crate::json::Members as _;

const USERS_PAGE: usize = 100;
const CLAIMS_AT_ONCE: usize = 6;
/// No fence announces a device that a backend has removed, so a comparison is valid only for this long.
pub(crate) const COMPARISON_VALID_FOR: u64 = 60 * SECOND;

#[derive(Default)]
pub(super) struct Planning {
    /// The time of the comparison at the current basis.
    pub(super) checked_at: Option<u64>,
    step: Step,
    /// The members whose devices are not listed yet, and the others' devices.
    users: Vec<String>,
    wanted: Vec<Candidate>,
    /// Key packages by credential. They are kept for the next attempt if a commit loses.
    pub(super) claimed: BTreeMap<Vec<u8>, Vec<u8>>,
}

#[derive(Default)]
enum Step {
    #[default]
    Idle,
    Listing,
    /// `unclaimed` is the part of `add` whose packages have not been asked for.
    Claiming {
        add: Vec<Vec<u8>>,
        unclaimed: Vec<Vec<u8>>,
        remove: Vec<Vec<u8>>,
        resets: bool,
    },
}

impl<C: Crypto> Room<C> {
    fn planning_lane(&self) -> Lane {
        Lane::Planning(self.name.clone())
    }

    pub(super) fn drop_plan(&mut self, cx: &mut Context<C>) {
        let lane = self.planning_lane();
        cx.calls.forget(&|it| *it == lane);
        self.planning =
            Planning { claimed: std::mem::take(&mut self.planning.claimed), ..Planning::default() };
    }

    pub(crate) fn doubt_devices(&mut self) {
        self.planning.checked_at = None;
    }

    pub(super) fn is_update_due(&self, now: u64) -> bool {
        self.state.has_traffic && now >= self.state.update_at
    }

    pub(super) fn may_encrypt(&self, now: u64) -> bool {
        let is_checked = self.planning.checked_at.is_some_and(|time| now < time + COMPARISON_VALID_FOR);
        is_checked && self.is_current() && self.state.allowance > 0 && !self.is_update_due(now)
    }

    /// Takes the next step towards [`Self::may_encrypt`].
    pub(super) fn plan(&mut self, cx: &mut Context<C>) {
        let lane = self.planning_lane();
        let in_flight = cx.calls.count(&lane);
        match &mut self.planning.step {
            _ if self.awaits_approval => {}
            Step::Idle => {
                self.drop_plan(cx);
                self.planning.step = Step::Listing;
                cx.calls.read(lane, "members", json!({"room": self.name, "limit": 1_000}));
            }
            Step::Claiming { unclaimed, .. } if !unclaimed.is_empty() => {
                let next = unclaimed.split_off(unclaimed.len().saturating_sub(CLAIMS_AT_ONCE - in_flight));
                for it in next.iter().filter_map(|it| Credential::parse(it)) {
                    cx.calls.write(
                        lane.clone(),
                        "key_package_claim",
                        json!({"user": it.user, "device": it.device()}),
                    );
                }
            }
            _ if in_flight > 0 => {}
            Step::Listing if !self.planning.users.is_empty() => {
                cx.calls.read(
                    lane,
                    "devices",
                    json!({"users": self.planning.users.chunks(USERS_PAGE).next()}),
                );
            }
            step => {
                let done = match std::mem::take(step) {
                    Step::Claiming { add, remove, resets, .. } => self.commit(cx, &add, &remove, resets),
                    _ => self.compare(cx),
                };
                done.unwrap_or_else(|cause| self.give_up(cx, &cause.into()));
                cx.out.wake_at = cx.now;
            }
        }
    }

    pub(crate) fn on_planned(&mut self, cx: &mut Context<C>, call: &Call, outcome: Result<Value, Failure>) {
        match (call.method, outcome) {
            ("members", Ok(page)) => {
                let members = page.list("members");
                let readers = members.iter().filter(|it| !matches!(it.text("role"), "none" | "banned"));
                self.planning.users.extend(readers.map(|it| it.text("user").into()));
                if let Some(last) = members.last().filter(|_| page["more"] == true) {
                    cx.calls.read(
                        self.planning_lane(),
                        "members",
                        json!({"room": self.name, "limit": 1_000, "after": last["user"]}),
                    );
                } else if !self.planning.users.contains(&cx.keys.user) {
                    self.give_up(cx, &Cause::NotMember.into());
                } else {
                    self.note_members(self.planning.users.clone());
                }
            }
            ("devices", Ok(page)) => self.on_devices(cx, page.list("users")),
            (_, Ok(reply)) => {
                let package = reply.bytes("key_package");
                let is_asked = |it: Credential<'_>| {
                    call.params["user"] == it.user && call.params["device"] == it.device()
                };
                if let Some(leaf) = cx
                    .crypto
                    .package_leaf(&package)
                    .filter(|it| Credential::of_leaf(it).is_some_and(is_asked))
                {
                    self.planning.claimed.insert(leaf.credential, package);
                }
            }
            (_, Err(error)) if error.is(Cause::DeviceUnknown) => {}
            (_, Err(error)) => self.give_up(cx, &error),
        }
    }

    fn on_devices(&mut self, cx: &mut Context<C>, items: &[Value]) {
        let (leaves, count) = (self.leaves(&mut cx.crypto), items.len().min(self.planning.users.len()));
        for (user, item) in self.planning.users.drain(..count).zip(items) {
            let is_known = |credential: &[u8]| leaves.iter().any(|it| it.credential == credential);
            let candidate = |it| Some(Candidate::new(cx.credential_of(&user, it, &is_known)?, it));
            let devices = Vec::from_iter(item.list("devices").iter().filter_map(candidate));
            let credentials = Vec::from_iter(devices.iter().map(|it| it.credential.clone()));
            cx.pin(&user, &credentials, true);
            if credentials.is_empty() {
                cx.emit(Event::Unreachable { room: self.name.clone(), user });
            }
            self.planning.wanted.extend(selection::of_user(devices, &cx.keys.credential));
        }
    }

    fn compare(&mut self, cx: &mut Context<C>) -> Result<(), Cause> {
        let mut wanted = std::mem::take(&mut self.planning.wanted);
        let leaves = self.leaves(&mut cx.crypto);
        for user in selection::limit(&mut wanted, &cx.keys.credential, &leaves) {
            cx.emit(Event::Unreachable { room: self.name.clone(), user });
        }

        let mut add = Vec::from_iter(wanted.into_iter().map(|it| it.credential));
        if !add.contains(&cx.keys.credential) {
            (cx.is_listed, cx.check_at) = (false, cx.now + SECOND);
            return Ok(());
        }
        let readers = self.note_readers(cx, &add);
        Self::refuse_rejected(cx, &readers)?;
        if cx.options.approval && !readers.is_empty() {
            self.awaits_approval = true;
            cx.emit(Event::Approval { room: self.name.clone(), readers });
            return Ok(());
        }
        // After a restore, others may have moved on to epochs that the log no longer has.
        let is_usable = self.is_current() && self.state.group_cluster == cx.cluster.as_bytes();
        let leaves = if is_usable { leaves } else { Vec::new() };
        let (resets, mut remove) = (leaves.is_empty(), Vec::new());
        for leaf in leaves {
            let rejoins = Credential::of_leaf(&leaf)
                .is_some_and(|it| self.state.joins.contains(&(it.device() + it.user)));
            match add.iter().position(|it| *it == leaf.credential && !rejoins) {
                Some(at) => drop(add.remove(at)),
                None => remove.push(leaf.credential),
            }
        }
        add.retain(|it| *it != cx.keys.credential);
        let unclaimed = add.iter().filter(|it| !self.planning.claimed.contains_key(*it)).cloned().collect();
        self.planning.step = Step::Claiming { add, unclaimed, remove, resets };
        Ok(())
    }

    /// Reports each user who has only devices without a usable key package.
    fn report_unreachable(&mut self, cx: &mut Context<C>, add: &[Vec<u8>], remove: &[Vec<u8>], resets: bool) {
        let user = |it: &[u8]| Credential::parse(it).map(|it| it.user.to_owned());
        let (claimed, missing): (Vec<_>, Vec<_>) =
            add.iter().partition(|it| self.planning.claimed.contains_key(*it));
        let mut users = BTreeSet::from_iter(missing.into_iter().filter_map(|it| user(it)));
        let leaves = if resets || users.is_empty() { Vec::new() } else { self.leaves(&mut cx.crypto) };
        let kept = leaves.iter().map(|it| &it.credential).filter(|it| !remove.contains(it));
        for reached in kept.chain(claimed).chain([&cx.keys.credential]).filter_map(|it| user(it)) {
            users.remove(&reached);
        }
        users.into_iter().for_each(|user| cx.emit(Event::Unreachable { room: self.name.clone(), user }));
    }

    fn commit(
        &mut self,
        cx: &mut Context<C>,
        add: &[Vec<u8>],
        remove: &[Vec<u8>],
        resets: bool,
    ) -> Result<(), Cause> {
        self.report_unreachable(cx, add, remove, resets);
        let add = Vec::from_iter(add.iter().filter_map(|it| self.planning.claimed.get(it)).cloned());
        self.planning.checked_at = Some(cx.now);
        if add.is_empty() && remove.is_empty() && !resets && self.may_encrypt(cx.now) {
            self.state.joins = BTreeSet::new();
            return Ok(());
        }
        let (key, basis, seed) = (hex(&cx.crypto.random()[..16]), self.state.basis, cx.keys.seed);
        let id = format!("{}{basis}", group_prefix(&self.name, self.state.epoch));
        let mut new = resets.then(|| cx.crypto.create_group(&seed, &cx.keys.credential, id.as_bytes()));
        let group = new.as_mut().or_else(|| self.group(&mut cx.crypto));
        let binding = binding(HANDSHAKE, 0, basis, &entry_key(&key));
        let Some(Committed { group, commit, welcome }) =
            group.and_then(|it| commit_usable(it, &seed, &binding, Proposals { add: &add, remove }))
        else {
            // A member has put an unusable key into the tree.
            self.state.group_cluster.clear();
            self.doubt_devices();
            return if resets { Err(Cause::CryptoFailed) } else { Ok(()) };
        };
        let (check, commit) =
            (digest(&group.authenticator()).into(), if resets { Vec::new() } else { commit });
        let payload = Payload { check, cluster: cx.cluster.clone().into(), commit, welcome };
        let parts = payload
            .split(basis, cx.options.part_bytes.unwrap_or(PART_BYTES).min(PART_BYTES))
            .ok_or(Cause::RoomTooLarge)?;
        self.next_slot().set(Some(group));
        self.begin_handshake(key, &parts);
        Ok(())
    }
}

/// Leaves out the packages that make the commit fail, so that one member's cannot block the room.
fn commit_usable<G: Group>(
    group: &G,
    seed: &Key,
    binding: &[u8],
    all: Proposals<'_>,
) -> Option<Committed<G>> {
    let attempt = |add: &[Vec<u8>]| group.commit(seed, binding, Proposals { add, ..all });
    attempt(all.add).or_else(|| {
        let (mut best, mut usable, mut untried) = (attempt(&[])?, Vec::new(), vec![all.add]);
        while let Some(packages) = untried.pop() {
            let more = [&usable, packages].concat();
            match (attempt(&more), packages.split_at(packages.len() / 2)) {
                (Some(committed), _) => (best, usable) = (committed, more),
                (None, ([], _)) => {}
                (None, (first, second)) => untried.extend([second, first]),
            }
        }
        Some(best)
    })
}
