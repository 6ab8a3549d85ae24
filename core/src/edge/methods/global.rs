//! The regions of a room, and the methods `export`, `import` and `confirm`.

use serde::de::IgnoredAny;
use zerocopy::{FromBytes as _, IntoBytes as _};

use super::{CREATION_FIELDS, Call};
use crate::chat::global_excess;
use crate::edge::api::{Consistency, GlobalRequest, Refusal, RelayReply, Reply, Served, ShardOp, to_text};
use crate::edge::config::{GlobalPolicy, Regions};
use crate::edge::upstream::{Answer, Question, Step};
use crate::errors::ErrorCode;
use crate::wire::chat::{JSON, Key, Outcome};
use crate::wire::global::{
    Batch, Fact, Field, GlobalChange, GlobalQuery, IS_ERASED, PeerPosition, Region, RegionChange,
};
use crate::wire::rooms::{Action, Change, Finding, Guard, MemberList, Settings};

/// The names of a new room's members, which must fit one batch.
const NAMES_MAX: usize = 12 * 1024;
/// What an import of that entry takes beyond the command that created it.
const BATCH_FIELDS: usize = 1024;

impl Call<'_> {
    #[cold]
    pub(crate) fn global(&mut self, request: &GlobalRequest) -> Served {
        let subject = self.subject();
        match *request {
            GlobalRequest::Update(ref change, key) => self.update_regions(change, key),
            GlobalRequest::Export { to, after } => {
                let (ends, clock) = ([self.own_region(&to)?, to], self.env.now.wall.0);
                let query =
                    GlobalQuery::Export { tenant: subject.tenant, room: self.room, ends, after, clock };
                // A replica that is behind would take the peer's position for one that this copy has lost.
                let read = Consistency { linearizable: true, ..Consistency::default() };
                self.ask(self.read_before(Step::Batch, Question::Global(query), &read))
            }
            GlobalRequest::Import(ref bytes) => {
                let batch =
                    Batch::decode(bytes).ok().filter(has_valid_json).ok_or(ErrorCode::BatchInvalid)?;
                let [from, to] = [batch.head.roles.own, batch.head.to]
                    .map(|at| &batch.head.roles.regions[usize::from(at)]);
                if self.regions()?.own() != to {
                    return Err(Refusal::because(ErrorCode::BatchInvalid, "the batch is for another region"));
                }
                self.own_region(from)?;
                self.submit(Action::Global(subject, GlobalChange::Import(bytes)), Guard::default())
            }
            GlobalRequest::Confirm { to, position } => {
                let bytes = [to.as_bytes(), position.as_bytes()].concat();
                self.submit(Action::Global(subject, GlobalChange::Confirm(&bytes)), Guard::default())
            }
        }
    }

    fn update_regions(&mut self, change: &RegionChange, key: Option<Key>) -> Served {
        let mut guard = Guard { regions: Some(change), ..self.guard() };
        if change.regions[0].is_set() {
            self.check_configured(&change.regions)?;
            guard.finding = Finding::ADDS_REGIONS;
        }
        self.submit_change(key, 0, Change::Update(Settings::default()), guard)
    }

    /// The tenant's restrictions. They do not apply in a cluster that has no region.
    fn global_policy(&self) -> Option<&GlobalPolicy> {
        self.env.regions.as_ref()?;
        self.env.global_policies.iter().find(|it| it.tenant == self.user.tenant)
    }

    /// Whether only a global room may be created under the command's name.
    pub(super) fn is_name_reserved(&self) -> bool {
        self.global_policy().and_then(|it| it.prefix.as_deref()).is_some_and(|it| self.room.starts_with(it))
    }

    fn regions(&self) -> Result<&Regions, Refusal> {
        let cause = "this cluster has no region: its configuration lacks `[global_rooms]`";
        self.env.regions.as_ref().ok_or(Refusal::because(ErrorCode::RegionInvalid, cause))
    }

    /// This cluster's region, if the other is one of its peers.
    fn own_region(&self, peer: &Region) -> Result<Region, Refusal> {
        let (regions, cause) =
            (self.regions()?, "a region is not among this cluster's `peers`, which `status` lists");
        if regions.peers().contains(peer) {
            Ok(*regions.own())
        } else {
            Err(Refusal::because(ErrorCode::RegionInvalid, cause))
        }
    }

    pub(super) fn regions_of_new(&self, regions: &[Region]) -> Result<RegionChange, Refusal> {
        if !self.user.is_admin && self.global_policy().is_some_and(|it| it.needs_server) {
            let cause = "in this tenant, only a server token that acts as itself may create a global room";
            return Err(Refusal::because(ErrorCode::Forbidden, cause));
        }
        self.check_configured(regions)?;

        let mut change = RegionChange { home: *self.regions()?.own(), ..RegionChange::default() };
        change.regions[..regions.len()].copy_from_slice(regions);
        Ok(change)
    }

    /// Checks that a list has this cluster's region, and otherwise only its peers.
    fn check_configured(&self, regions: &[Region]) -> Served {
        let own = self.regions()?.own();
        if !regions.contains(own) {
            return Err(Refusal::because(
                ErrorCode::RegionInvalid,
                "`regions` lacks this cluster's own `region`, which `status` shows",
            ));
        }
        regions
            .iter()
            .filter(|it| it.is_set() && *it != own)
            .try_for_each(|peer| self.own_region(peer).map(drop))
    }

    /// The most bytes for the body of a global room's first entry.
    #[cold]
    pub(super) fn global_body_max(&self, members: MemberList<'_>) -> Result<usize, Refusal> {
        let (limits, names) =
            (&self.env.config.limits, members.iter().map(|(user, _)| user.len()).sum::<usize>());
        let others = names + members.iter().count() * Fact::SIZE + CREATION_FIELDS + BATCH_FIELDS;
        let left = (limits.request as usize).checked_sub(others).filter(|_| names <= NAMES_MAX);
        let left = left.ok_or(Refusal::of_member(
            "members",
            "may have 12 KiB of names in a global room; add the others with `member_set`",
        ))?;
        Ok(left.min((limits.body as usize).saturating_sub(global_excess(&self.user.name, JSON))))
    }

    #[cold]
    pub(super) fn send_batch(&mut self, Answer { head, items, .. }: Answer<'_>) -> Served {
        let (position, batch) =
            PeerPosition::ref_from_prefix(items.rest()).map_err(|_| ErrorCode::Internal)?;
        let batch = (!batch.is_empty()).then(|| to_text(self.room, batch));
        let position = (position.room != 0).then(|| to_text(self.room, position.as_bytes()));
        self.reply(&Reply::Relay(RelayReply::Exported {
            batch,
            position,
            more: head.more,
            lag: head.thread[0],
            is_gap: head.older,
        }))
    }
}

/// JSON is embedded in frames as it is.
fn has_valid_json(batch: &Batch<'_>) -> bool {
    let is_json = |bytes| {
        core::str::from_utf8(bytes).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok())
    };
    batch.items().all(|item| {
        (item.content_type != JSON || item.has(IS_ERASED) || is_json(item.content))
            && item
                .facts()
                .all(|it| it.field != Field::Meta || it.text.is_empty() || is_json(it.text.as_bytes()))
    })
}

#[cold]
pub(super) fn imported(room: &str, outcome: &Outcome, at: ShardOp) -> Reply<'static> {
    let position = to_text(room, &outcome.chain.0[..size_of::<PeerPosition>()]);
    Reply::Relay(RelayReply::Imported { position, count: outcome.seq, at })
}

/// The cause that the outcome of a refused change of regions has in its `seq`.
pub(super) fn explain_regions(seq: u64) -> Option<&'static str> {
    use crate::wire::global::UnfitRegions::{
        Home, NotGlobal, Omitted, Outdated, Own, Returning, TooMany, Unknown, UntilRead,
    };
    let causes = [
        (NotGlobal, "the room is not global"),
        (Unknown, "the room has no such region"),
        (Own, "a region cannot detach itself; do that in another one"),
        (Omitted, "`regions` must list all attached regions; remove one with `detach`"),
        (Returning, "a detached region cannot return; give its cluster another name"),
        (TooMany, "a room can have 4 regions, including those that are detached"),
        (Outdated, "a peer is not known to run shard release 4; upgrade it, and restart its relay"),
        (Home, "the old home must be detached, and the new one must not be"),
        (
            UntilRead,
            "a global room cannot have `retain_until_read`, because read markers belong to one region",
        ),
    ];
    causes.into_iter().find(|(unfit, _)| *unfit as u64 == seq).map(|(_, cause)| cause)
}
