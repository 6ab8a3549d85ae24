//! The link's position when entries are gone: through retention, or through a restore or a recovery of the cluster.

use alloc::string::String;

use serde_json::json;

use super::sending::LASTING_DIGITS;
use crate::failure::{Code, Result};
use crate::inbound::{commands, refusals};
use crate::links::Context;
use crate::output::Report;
use crate::owed::gaps;
use crate::recovery::events;

pub(super) fn skip_gap(cx: &Context, first: u64) {
    gaps::note(cx, first);
    cx.update(|it| (it.next, it.chain, it.sending, it.has_missed) = (first, String::new(), None, true));
    cx.link.compare_at.set(0);
    if first <= cx.record().recovery.last_sent + 1 {
        return;
    }
    cx.add_notice("Some TigerChat messages have expired before the bridge could copy them.");
    cx.totals.borrow_mut().gaps += 1;
    cx.report(Report::Gap);
}

/// Under a new cluster id, keeps only what still has its chain value.
pub(crate) async fn verify(cx: &Context) -> Result {
    let cluster = cx.logged_in().await.cluster;
    if cx.record().cluster == cluster {
        return Ok(());
    }
    // The address may be that of the wrong cluster, so this must not count as a deletion, which removes all members.
    let cause =
        "the cluster's id has changed, and it lacks the linked room: correct `urls`, or unlink the room";
    let newest = cx.history(None, json!({"limit": 1})).await;
    let newest =
        newest.map_err(|it| if it.is_room_gone() { Code::RoomReplaced.failure(cause) } else { it })?;

    events::account_for_sent(cx).await?;
    while let Some((seq, mapping)) = cx.last_mapping().filter(|it| it.0 >= newest.first) {
        if seq <= newest.head && cx.entry(seq).await?.is_none_or(|it| mapping.has_chain(&it.chain)) {
            break;
        }
        cx.drop_mapping(seq, &mapping);
        report_loss(cx);
    }
    let (next, chain) = (cx.record().next, cx.record().chain.clone());
    let is_kept = match next - 1 {
        last if last == newest.head => newest.chain == chain,
        last => cx.entry(last).await?.is_some_and(|it| it.chain == chain),
    };
    if !is_kept {
        rewind(cx, next).await?;
    }
    if !is_sending_kept(cx).await? {
        change_tag(cx);
    }
    let last_kept = cx.last_mapping().map_or(0, |it| it.0);
    cx.update(|it| it.recovery.last_sent = it.recovery.last_sent.min(last_kept));
    cx.update(|it| it.gap.limit(newest.first));
    commands::search_from_start(cx);
    refusals::note_fork(cx);
    cx.update(|it| (it.cluster, it.has_missed) = (cluster, true));
    Ok(())
}

/// Continues after the last entry that is known to be bridged, or else where the link began.
async fn rewind(cx: &Context, lost: u64) -> Result {
    let (next, chain) = if let Some((seq, _)) = cx.mapping_before(lost) {
        (seq + 1, cx.entry(seq).await?.map(|it| it.chain).unwrap_or_default())
    } else {
        let after = cx.record().after_entry;
        let page = cx.history(None, json!({"until_time": after + 1, "limit": 1})).await?;

        // A step forward would hide from the link, and from a rebuild, that entries have expired unread.
        let earliest = page.first.min(lost);
        page.messages.last().map_or((earliest, String::new()), |it| (it.seq + 1, it.chain.clone()))
    };

    // The expired entries before the position may be new since the fork, so the link must meet a gap.
    let is_doubted = chain.is_empty() && next > 1;
    let next = if is_doubted { next - 1 } else { next };
    cx.update(|it| (it.next, it.chain) = (next, chain));
    change_tag(cx);
    Ok(())
}

/// Gives up the event in flight.
pub(crate) fn change_tag(cx: &Context) {
    let tag = alloc::format!("{:.LASTING_DIGITS$}{:08x}", cx.record().tag, cx.random() as u32);
    cx.update(|it| (it.sending, it.former_tag) = (None, Some(core::mem::replace(&mut it.tag, tag))));
}

async fn is_sending_kept(cx: &Context) -> Result<bool> {
    let (next, sending) = (cx.record().next, cx.record().sending.clone());
    let Some(sending) = sending else { return Ok(true) };
    Ok(cx.entry(next).await?.is_some_and(|it| sending.has_chain(&it.chain)))
}

fn report_loss(cx: &Context) {
    let notices = cx.record().notices.len();
    cx.add_notice(
        "TigerChat has been restored to an earlier state, and has lost some of the messages above.",
    );
    if cx.record().notices.len() > notices {
        cx.report(Report::Lost);
    }
}
