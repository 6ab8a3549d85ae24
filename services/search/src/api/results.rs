//! A page of hits.
//!
//! Invariant: the index only proposes. A hit is what history gives the caller now, if the query matches that. A page
//! is full unless it is the last, and has a cursor only if a further hit has passed the same check.

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::try_join_all;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::access::Access;
use super::refusal::{Kind, Refusal};
use super::request::{Offsets, Request, cursor};
use crate::cluster::{Entry, Identity, Read, Room};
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
    processors: &Arc<Semaphore>,
    caller: Identity,
    request: Request,
) -> Result<String, Refusal> {
    let snapshot =
        tenant.snapshot().ok_or_else(|| Kind::SearchUnavailable.because("the index is being built"))?;
    let rules = snapshot.rules.clone();
    let Request { mut scan, limit, offsets, .. } = request;
    let (mut access, mut hits) =
        (Access::of(&tenant.link, caller, scan.rooms.clone()).await?, Vec::<(Place, Hit)>::new());
    while hits.len() <= limit {
        let processor = processors.clone().acquire_owned().await.expect("it is never closed");
        let snapshot = snapshot.clone();
        let found;
        (found, scan, access) = spawn_blocking(move || {
            let _processor = processor;
            (
                snapshot.scan(&scan, CANDIDATES, |room, is_open| access.first_visible(room, is_open)),
                scan,
                access,
            )
        })
        .await
        .expect("a panic ends the process");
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
            let reads = batch.iter().map(|it| tenant.link.message(access.user(), &it.room, it.seq));
            let reads = try_join_all(reads).await?;
            for (place, read) in batch.into_iter().zip(reads) {
                match read {
                    Read::Found(entry) => match hit(&place.room, entry, &scan, &rules, offsets) {
                        Some(hit) => hits.push((place, hit)),
                        None => misses += 1,
                    },
                    Read::Missing => misses += 1,
                    Read::NoneBefore(first) => access.exclude_before(place.room, first),
                }
            }
        }
        if is_last {
            break;
        }
    }
    let cursor = (hits.len() > limit).then(|| cursor(scan.order, &hits[limit - 1].0));
    let hits = hits.into_iter().take(limit).map(|it| it.1).collect();
    Ok(serde_json::to_string(&Page { hits, cursor }).expect("it is plain data") + "\n")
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
