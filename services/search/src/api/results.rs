//! A page of hits.
//!
//! Invariant: the index only proposes. A hit is what history gives the caller now, if the query matches that. A page
//! is full unless it is the last, and has a cursor only if a further hit has passed the same check.

use std::ops::Range;

use futures_util::future::try_join_all;
use serde::Serialize;
use serde_json::value::RawValue;

use super::access::{Access, unless_down};
use super::refusal::{Kind, Refusal};
use super::request::{Offsets, Request, cursor};
use super::shares::Admission;
use crate::cluster::{Entry, Identity, Link, Read, Room};
use crate::index::{Place, Scan};
use crate::tenant::Tenant;
use crate::text::Rules;

const HIGHLIGHTS_MAX: usize = 100;
/// Those beyond the page replace stale ones without another scan.
const CANDIDATES: usize = 256;

#[derive(Serialize)]
struct Page {
    hits: Vec<Hit>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    partial: bool,
}

#[derive(Serialize)]
struct Hit {
    room: String,
    epoch: String,
    seq: String,
    user: String,
    time: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    parent: Option<String>,
    body: Box<RawValue>,
    text: String,
    highlights: Vec<Range<usize>>,
}

pub(super) async fn page(
    tenant: &Tenant<'_>,
    admission: &Admission<'_>,
    caller: Identity,
    request: Request,
) -> Result<String, Refusal> {
    let snapshot =
        tenant.snapshot().ok_or_else(|| Kind::SearchUnavailable.because("the index is being built"))?;
    let Request { mut scan, limit, offsets, .. } = request;
    let (mut access, mut hits) =
        (Access::of(&tenant.link, caller, scan.rooms.clone()).await?, Vec::<(Place, Hit)>::new());
    while hits.len() <= limit {
        let index = snapshot.clone();
        let found;
        (found, scan, access) = admission
            .compute(move || {
                (
                    index.scan(&scan, CANDIDATES, |room, is_open| access.first_visible(room, is_open)),
                    scan,
                    access,
                )
            })
            .await;
        let found = found.map_err(|error| {
            tracing::error!(tenant = tenant.name, %error, "cannot read the index");
            Kind::SearchUnavailable.because("the search service cannot read its index")
        })?;
        let is_last = found.len() < CANDIDATES;
        scan.after = found.last().cloned();
        let (mut rest, mut misses) = (found.into_iter(), 0);
        while hits.len() <= limit && rest.len() > 0 {
            // The batches grow while candidates fail, so that a run of stale ones takes few round trips.
            let batch = rest
                .by_ref()
                .filter(|it| it.seq >= access.first_read(&it.room))
                .take(limit + 1 - hits.len() + misses);
            let batch = Vec::from_iter(batch);
            let entries = read(&tenant.link, &mut access, batch, &mut misses).await?;

            // Stemming long messages would hold up the event loop, which all tenants share.
            let count = entries.len();
            let index = snapshot.clone();
            let wanted = scan.clone();
            let check = move |(place, entry): (Place, Entry)| {
                hit(&place.room, entry, &wanted, &index.rules, offsets).map(|hit| (place, hit))
            };
            let passed = admission.compute(|| Vec::from_iter(entries.into_iter().filter_map(check))).await;
            misses += count - passed.len();
            hits.extend(passed);
        }
        if is_last {
            break;
        }
    }

    if access.is_partial {
        access.require_any_shard(&tenant.link).await?;
    }
    let partial = access.is_partial || !snapshot.is_complete;
    tenant.searches.partial.inc_by(partial.into());

    let cursor = (hits.len() > limit).then(|| cursor(scan.order, &hits[limit - 1].0));
    let hits = hits.into_iter().take(limit).map(|it| it.1).collect();
    Ok(serde_json::to_string(&Page { hits, cursor, partial }).expect("it is plain data") + "\n")
}

/// Reads the candidates with the caller's rights, and counts those that are missing.
async fn read(
    link: &Link<'_>,
    access: &mut Access,
    batch: Vec<Place>,
    misses: &mut usize,
) -> Result<Vec<(Place, Entry)>, Refusal> {
    let reads = batch.iter().map(|it| unless_down(link.message(access.user(), &it.room, it.seq)));
    let reads = try_join_all(reads).await?;

    let mut entries = Vec::new();
    for (place, read) in batch.into_iter().zip(reads) {
        match read {
            Some(Read::Found(entry)) => entries.push((place, entry)),
            Some(Read::Missing) => *misses += 1,
            Some(Read::NoneBefore(first)) => access.exclude_before(place.room, first),
            None => {
                access.is_partial = true;
                access.exclude_before(place.room, u64::MAX);
            }
        }
    }
    Ok(entries)
}

fn hit(room: &Room, entry: Entry, scan: &Scan, rules: &Rules, offsets: Offsets) -> Option<Hit> {
    let body = entry.body?;
    let content = rules.content(body.get());
    let mut highlights = scan.highlights(&content, rules)?;
    let text = content.text;
    highlights.truncate(HIGHLIGHTS_MAX);
    if offsets == Offsets::Utf16 {
        to_utf16(&text, &mut highlights);
    }
    let [epoch, seq, time] = [room.epoch, entry.seq, entry.time].map(|it| it.to_string());
    let (room, user, parent) = (room.name.clone(), entry.author, entry.parent);
    Some(Hit { room, epoch, seq, user, time, parent, body, text, highlights })
}

/// The ranges are ascending.
fn to_utf16(text: &str, ranges: &mut [Range<usize>]) {
    let (mut bytes, mut units) = (0, 0);
    for offset in ranges.iter_mut().flat_map(|it| [&mut it.start, &mut it.end]) {
        units += text[bytes..*offset].encode_utf16().count();
        bytes = std::mem::replace(offset, units);
    }
}
