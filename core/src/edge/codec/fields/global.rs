//! The fields of global rooms, and of a relay's replies.

use zerocopy::IntoBytes as _;

use super::{Fields, ITEM, op};
use crate::edge::api::RelayReply;
use crate::edge::config::Regions;
use crate::wire::global::{CopyInfo, Provenance, Region, RegionChange};

#[inline(never)]
pub(super) fn origin<F: Fields + ?Sized>(out: &mut F, origin: &Provenance, region: &str) {
    out.object("origin", |out| {
        out.text("region", region);
        out.big("seq", origin.seq());
        out.big("stamp", origin.id.stamp());
        out.id("id", origin.id.as_bytes());
        flag_if(out, "superseded", origin.is_superseded());
    });
}

#[inline(never)]
fn flag_if<F: Fields + ?Sized>(out: &mut F, name: &str, is_on: bool) {
    if is_on {
        out.flag(name, true);
    }
}

/// A text, unless it is empty.
#[inline(never)]
fn text_if<F: Fields + ?Sized>(out: &mut F, name: &str, text: &str) {
    if !text.is_empty() {
        out.text(name, text);
    }
}

fn names<F: Fields + ?Sized>(out: &mut F, name: &str, regions: &[Region]) {
    if regions.first().is_some_and(Region::is_set) {
        out.list(name, |out| regions.iter().for_each(|it| text_if(out, ITEM, it.name())));
    }
}

pub(super) fn configured<F: Fields + ?Sized>(out: &mut F, regions: Option<&Regions>) {
    let Some(regions) = regions else { return };
    text_if(out, "region", regions.own().name());
    names(out, "peers", regions.peers());
}

pub(crate) fn region_change<F: Fields + ?Sized>(out: &mut F, change: Option<&RegionChange>) {
    let Some(RegionChange { regions, detach, home }) = change else { return };
    names(out, "regions", regions);
    text_if(out, "detach", detach.name());
    text_if(out, "home", home.name());
}

#[cold]
pub(super) fn copy<F: Fields + ?Sized>(out: &mut F, CopyInfo { roles, lags }: &CopyInfo, now: u64) {
    text_if(out, "region", roles.name(roles.own));
    text_if(out, "home", roles.name(roles.home));
    out.objects("peers", (0..roles.count()).filter(|at| *at != usize::from(roles.own)), |out, at| {
        let [lag, since] = lags[at].map(|it| it.get());
        text_if(out, "region", roles.name(at));
        out.number("lag", lag.min(u32::MAX.into()));
        out.number(
            "lag_ms",
            if lag == 0 { 0 } else { (now.saturating_sub(since) / 1_000_000).min(u32::MAX.into()) },
        );
        flag_if(out, "detached", roles.is_detached(at));
    });
    flag_if(out, "detached", roles.is_detached(roles.own));
}

#[cold]
pub(super) fn reply<F: Fields + ?Sized>(out: &mut F, reply: &RelayReply) {
    match reply {
        RelayReply::Exported { batch, position, more, lag, is_gap } => {
            text_if(out, "batch", batch.as_deref().unwrap_or_default());
            text_if(out, "position", position.as_deref().unwrap_or_default());
            out.flag("more", *more);
            out.number("lag", (*lag).min(u32::MAX.into()));
            flag_if(out, "gap", *is_gap);
        }
        RelayReply::Imported { position, count, at } => {
            text_if(out, "position", position);
            out.number("imported", *count);
            op(out, *at);
        }
    }
}
