//! The rules for regions, and for a relay's methods.

use alloc::vec::Vec;

use zerocopy::FromBytes as _;

use super::Valid;
use crate::edge::api::arguments::{Arguments, Given};
use crate::edge::api::command::{GlobalRequest, Request};
use crate::edge::api::opaque::from_text;
use crate::edge::api::refusal::Refusal;
use crate::wire::global::{PeerPosition, REGIONS_MAX, Region, RegionChange};

/// The field `regions`, sorted.
pub(super) fn regions(members: &dyn Arguments<'_>) -> Result<Vec<Region>, Refusal> {
    let (wrong, mut regions) =
        (Refusal::of_member("regions", "must list the names of 2 to 4 different regions"), Vec::new());
    let names = members.names("regions").unwrap_or(Some(Vec::new()));
    for name in names.filter(|names| names.len() != 1 && names.len() <= REGIONS_MAX).ok_or(wrong)? {
        let region = Region::new(&name).ok_or(wrong)?;
        regions.insert(regions.binary_search(&region).err().ok_or(wrong)?, region);
    }
    Ok(regions)
}

pub(super) fn region_change(members: &dyn Arguments<'_>) -> Given<RegionChange> {
    let (detach, home) = (region(members, "detach")?, region(members, "home")?);
    let wanted = regions(members)?;
    if !wanted.is_empty() {
        if detach.or(home).is_some() {
            return Err(Refusal::of_member("regions", "cannot be combined with `detach` or `home`"));
        }
        let mut change = RegionChange::default();
        change.regions[..wanted.len()].copy_from_slice(&wanted);
        return Ok(Some(change));
    }

    Ok(detach.or(home).map(|_| RegionChange {
        detach: detach.unwrap_or_default(),
        home: home.unwrap_or_default(),
        ..RegionChange::default()
    }))
}

fn region(members: &dyn Arguments<'_>, member: &'static str) -> Given<Region> {
    members
        .text(member)?
        .map(|name| Region::new(&name).ok_or(Refusal::of_member(member, "must be a region's name")))
        .transpose()
}

/// The member `to`, and a position in that region.
fn peer(
    members: &dyn Arguments<'_>,
    member: &'static str,
) -> Result<(Region, Option<PeerPosition>), Refusal> {
    let to = region(members, "to")?.ok_or(Refusal::of_member("to", "is missing"))?;
    let Some(text) = members.text(member)? else { return Ok((to, None)) };
    let position = from_text(&members.required_text("room")?, &text)
        .and_then(|it| PeerPosition::read_from_bytes(&it).ok());
    Ok((
        to,
        Some(
            position
                .ok_or(Refusal::of_member(member, "must be the whole `position` of a reply for this room"))?,
        ),
    ))
}

pub(crate) fn export<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let (to, after) = peer(members, "after")?;
    Ok(Request::Global(GlobalRequest::Export { to, after: after.unwrap_or_default() }))
}

pub(crate) fn confirm<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let (to, position) = peer(members, "position")?;
    Ok(Request::Global(GlobalRequest::Confirm {
        to,
        position: position.ok_or(Refusal::of_member("position", "is missing"))?,
    }))
}

/// A damaged batch is refused after the token has been checked.
pub(crate) fn import<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let batch = from_text(&members.required_text("room")?, &members.required_text("batch")?);
    Ok(Request::Global(GlobalRequest::Import(batch.unwrap_or_default())))
}
