//! Erasures on their way to Matrix.
//!
//! Invariant: a message's edits and reactions are redacted with it, because a homeserver keeps serving them.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use serde_json::json;

use super::titles;
use crate::chat::{Entry, MESSAGE, Page, REACTION, SETTINGS, number_in, unless_denied};
use crate::failure::Result;
use crate::links::Context;
use crate::links::mappings::{Mapping, reaction_of};
use crate::owed::{files, gaps, redactions};
use crate::recovery::unmatched;

/// The most reactions that `current` lists for a message.
const REACTIONS_LISTED: usize = 32;

pub(crate) async fn carry(cx: &Context, erasure: &Entry) -> Result {
    let seq = number_in(&erasure.body()["erased"]);
    redact_with_children(cx, seq).await?;
    if cx.mapping(seq).is_some_and(|it| it.kind == MESSAGE) {
        return Ok(());
    }

    unmatched::note_erasure(cx, seq).await?;
    gaps::note_erasure_in_unmatched_room(cx, erasure.seq, seq);
    match cx.entry(seq).await? {
        Some(erased) if erased.kind == REACTION => compare_reactions(cx, &erased).await,
        Some(erased) if erased.kind == SETTINGS => titles::erase(cx).await,
        Some(_) => Ok(()),
        None => {
            gaps::note_unmapped_erasure(cx, erasure.seq, seq);
            Ok(())
        }
    }
}

pub(crate) async fn redact_with_children(cx: &Context, seq: u64) -> Result {
    redact(cx, seq).await?;
    redact_children(cx, seq).await
}

/// Redacts an entry's events.
pub(crate) async fn redact(cx: &Context, seq: u64) -> Result {
    let mut done = BTreeSet::<String>::new();

    // The mapping is read again each time, because the other task may add a file's event that has returned.
    while let Some(mapping) = cx.mapping(seq) {
        let Some(event) = mapping.events().find(|it| !done.contains(*it)) else { break };
        redact_event(cx, &mapping, event).await?;
        done.insert(event.into());
    }
    cx.retire(seq, true);
    Ok(())
}

pub(super) async fn redact_event(cx: &Context, mapping: &Mapping, event: &str) -> Result {
    files::order_deletion(cx, mapping, event).await?;
    if mapping.is_redacted && mapping.event == event {
        return Ok(());
    }
    redactions::redact(cx, &cx.room_of(mapping), event, &mapping.sender).await
}

pub(crate) async fn redact_uncarried(cx: &Context, seq: u64) -> Result {
    let uncarried = cx.uncarried(seq);
    while let Some((event, mapping)) = uncarried.first() {
        redact_event(cx, &mapping, &event).await?;
        uncarried.delete(&event);
    }
    Ok(())
}

pub(super) async fn redact_children(cx: &Context, seq: u64) -> Result {
    let mut after = 0;
    while let Some(children) = Some(cx.children(seq, after)).filter(|it| !it.is_empty()) {
        for child in children {
            redact(cx, child).await?;
            after = child;
        }
    }
    redact_uncarried(cx, seq).await
}

/// Redacts the reactions of an entry's author that its message no longer has. They are read again, because an erased
/// entry does not tell which reaction it has added or taken back.
pub(crate) async fn compare_reactions(cx: &Context, erased: &Entry) -> Result {
    let senders = [cx.names.ghost(&erased.author), Some(erased.author.clone())];
    let (mut live, mut after) = (Vec::new(), 0);
    while let Some(children) = Some(cx.children(erased.parent, after)).filter(|it| !it.is_empty()) {
        after = children.last().copied().unwrap_or(u64::MAX);
        let is_live = |seq, it: &Mapping| cx.live_reaction(it.parent, it.reaction) == Some(seq);
        let mappings = children.into_iter().filter_map(|seq| Some((seq, cx.mapping(seq)?)));
        live.extend(
            mappings.filter(|(seq, it)| senders.contains(&Some(it.sender.clone())) && is_live(*seq, it)),
        );
    }
    if live.is_empty() {
        return Ok(());
    }
    let query = || json!({"current": true, "from": erased.parent, "limit": 1});
    let as_author = unless_denied(cx.history(Some(&erased.author), query()).await)?;
    let knows_own = as_author.is_some();
    let page: Option<Page> =
        if knows_own { as_author } else { unless_denied(cx.history(None, query()).await)? };
    let message = page.and_then(|mut it| it.messages.pop()).filter(|it| it.seq == erased.parent);
    let Some(Entry { reactions, .. }) = message else { return Ok(()) };
    for (seq, mapping) in live {
        let listed = reactions.iter().find(|it| reaction_of(&erased.author, &it.emoji) == mapping.reaction);
        if listed.map_or(reactions.len() < REACTIONS_LISTED, |it| knows_own && !it.own) {
            redact(cx, seq).await?;
        }
    }
    Ok(())
}
