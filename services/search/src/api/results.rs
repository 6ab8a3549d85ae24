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
    let Request { mut scan, limit, offsets, .. } = request;
    let (mut access, mut hits) =
        (Access::of(&tenant.link, caller, scan.rooms.clone()).await?, Vec::<(Place, Hit)>::new());
    while hits.len() <= limit {
        let index = snapshot.clone();
        let found;
        (found, scan, access) = compute(processors, move || {
            (index.scan(&scan, CANDIDATES, |room, is_open| access.first_visible(room, is_open)), scan, access)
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
            let reads = batch.iter().map(|it| tenant.link.message(access.user(), &it.room, it.seq));
            let reads = try_join_all(reads).await?;

            let mut entries = Vec::new();
            for (place, read) in batch.into_iter().zip(reads) {
                match read {
                    Read::Found(entry) => entries.push((place, entry)),
                    Read::Missing => misses += 1,
                    Read::NoneBefore(first) => access.exclude_before(place.room, first),
                }
            }

            // Stemming long messages would hold up the event loop, which all tenants share.
            let count = entries.len();
            let index = snapshot.clone();
            let wanted = scan.clone();
            let check = move |(place, entry): (Place, Entry)| {
                hit(&place.room, entry, &wanted, &index.rules, offsets).map(|hit| (place, hit))
            };
            let passed = compute(processors, || Vec::from_iter(entries.into_iter().filter_map(check))).await;
            misses += count - passed.len();
            hits.extend(passed);
        }
        if is_last {
            break;
        }
    }
    let cursor = (hits.len() > limit).then(|| cursor(scan.order, &hits[limit - 1].0));
    let hits = hits.into_iter().take(limit).map(|it| it.1).collect();
    Ok(serde_json::to_string(&Page { hits, cursor }).expect("it is plain data") + "\n")
}

/// Runs `work` on another thread, once a processor is free.
async fn compute<T: Send + 'static>(
    processors: &Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let processor = processors.clone().acquire_owned().await.expect("it is never closed");
    let run = move || {
        let _processor = processor;
        work()
    };
    spawn_blocking(run).await.expect("a panic ends the process")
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
