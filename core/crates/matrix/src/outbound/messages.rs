//! Messages, edits and reactions on their way to Matrix.

use alloc::string::String;
use alloc::vec::Vec;

use serde_json::{Value, json};

use super::{erasures, ghosts, mentions, sending};
use crate::chat::{EDIT, Entry, MESSAGE, REACTION};
use crate::failure::{Code, Failure, Result};
use crate::links::Context;
use crate::links::mappings::{Mapping, reaction_of};
use crate::matrix::state::RoomState;
use crate::output::{Direction, Report};
use crate::recovery::entries::NANOSECONDS_PER_MS;
use crate::remote::invitations;
use crate::{media, text};

/// How often a reaction is sent again although the homeserver says that it has it.
const DUPLICATES_MAX: u32 = 8;

/// How an entry is sent. After a refusal, the next way is tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Ghost,
    /// The ghost may be unknown to the homeserver, outside the room, or have an old level.
    RepairedGhost,
    /// The homeserver may refuse the thread.
    GhostWithoutThread,
    /// The author has no ghost, has been banned or muted since, or a stalled invitation keeps the ghost out.
    Bot,
    BotWithoutThread,
}

/// A message has one event, which has its first file, and one more for each further file.
pub(super) async fn carry(cx: &Context, entry: &Entry) -> Result {
    if entry.seq < cx.record().recovery.last_sent && !entry.is_withdrawal() {
        return Ok(());
    }
    invitations::await_new(cx).await;
    carry_first(cx, entry).await?;
    let files = if entry.kind == MESSAGE { media::files_of(entry) } else { Vec::new() };
    while let Some(mut mapping) = cx.mapping(entry.seq).filter(|it| it.room == cx.room_index())
        && let known = mapping.further.len()
        && let Some(file) = files.get(known + 1)
    {
        let mut content = media::to_matrix(cx, entry, file).await?;
        if let Some(root) = &mapping.thread {
            let answered = json!({"event_id": mapping.event});
            content["m.relates_to"] = json!({"rel_type": "m.thread", "event_id": root, "is_falling_back": true, "m.in_reply_to": answered});
        }
        if cx.mapping(entry.seq).is_none_or(|it| it.further.len() > known) {
            continue;
        }
        mapping.further.push(String::new());
        match sending::send(cx, entry, mapping, content).await {
            Err(failure) if failure.is_refusal() => {
                cx.add_further(entry.seq, known, "");
                cx.report(Report::Skipped(entry.seq, failure));
            }
            result => result?,
        }
    }
    Ok(())
}

async fn carry_first(cx: &Context, entry: &Entry) -> Result {
    if cx.mapping(entry.seq).is_some() {
        return Ok(());
    }
    let parent = cx.mapping(entry.parent).filter(|it| it.room == cx.room_index() && it.kind == MESSAGE);
    let reaction = reaction_of(&entry.author, entry.body()["emoji"].as_str().unwrap_or_default());
    let ways: &[Way] = match (entry.kind, &parent) {
        (MESSAGE, _) => {
            &[Way::Ghost, Way::RepairedGhost, Way::GhostWithoutThread, Way::Bot, Way::BotWithoutThread]
        }
        (REACTION, _) if entry.body()["remove"] == true => {
            let Some(added) = cx.live_reaction(entry.parent, reaction).filter(|it| *it < entry.seq) else {
                return Ok(());
            };
            return erasures::redact(cx, added).await;
        }
        (_, None | Some(Mapping { is_redacted: true, .. })) => return Ok(()),
        (REACTION, _) if cx.live_reaction(entry.parent, reaction).is_some() => return Ok(()),
        // Matrix takes an edit only from the sender of the original.
        (EDIT, Some(original)) if original.sender == cx.names.bot() => &[Way::Bot],
        (EDIT, Some(original)) if cx.names.ghost(&entry.author).as_ref() != Some(&original.sender) => {
            return Ok(());
        }
        _ => &[Way::Ghost, Way::RepairedGhost],
    };
    let mut refusal = Code::HomeserverRefused.failure("the author's name is too long for a Matrix id");
    let duplicates = cx.link.duplicates.take();
    // Only a join shows whether an existing room admits a ghost.
    let may_skip_join = entry.kind == MESSAGE && cx.record().is_created;
    for way in ways {
        match attempt(cx, entry, parent.as_ref(), *way).await {
            Ok(false) => {}
            Err(failure) if failure.is(Code::ServerUnavailable) && may_skip_join => {}
            // An earlier attempt has arrived after all. The next step finds it, or the other task redacts it as stray.
            Err(failure) if failure.errcode == "M_DUPLICATE_ANNOTATION" && duplicates < DUPLICATES_MAX => {
                cx.link.duplicates.set(duplicates + 1);
                cx.wake_direction(Direction::FromMatrix);
                return Err(Failure {
                    errcode: failure.errcode,
                    ..Code::HomeserverUnavailable.failure(failure.message)
                });
            }
            Err(failure) if failure.is_refusal() => refusal = failure,
            result => return result.map(drop),
        }
    }
    // Only an entry's own fault may skip it.
    let is_private = cx.record().is_private;
    RoomState::read(cx, &cx.matrix_room()).await?.check(&cx.names.bot(), is_private)?;
    cx.totals.borrow_mut().refused[Direction::ToMatrix as usize] += 1;
    cx.report(Report::Skipped(entry.seq, refusal));
    notify_of_refusal(cx, entry);
    Ok(())
}

/// An author gets one notice between two comparisons, so a silenced user cannot fill the room with notices.
fn notify_of_refusal(cx: &Context, entry: &Entry) {
    let mut notified = cx.link.refused_authors.borrow_mut();
    notified.retain(|_, at| cx.now() < *at + cx.timing.compare);
    if entry.kind == REACTION || notified.contains_key(&entry.author) {
        return;
    }

    notified.insert(entry.author.clone(), cx.now());
    cx.add_chat_notice(&alloc::format!(
        "The Matrix room has refused a message of {}. Their messages stay in TigerChat for as long as it refuses them.",
        entry.author
    ));
}

/// Returns false if this way does not exist for the author.
async fn attempt(cx: &Context, entry: &Entry, parent: Option<&Mapping>, way: Way) -> Result<bool> {
    let is_by_bot = matches!(way, Way::Bot | Way::BotWithoutThread);
    let sender = if is_by_bot { Some(cx.names.bot()) } else { cx.names.ghost(&entry.author) };
    let Some(sender) = sender else { return Ok(false) };
    match way {
        Way::Ghost => ghosts::keep_name(cx, &entry.author).await?,
        Way::RepairedGhost => ghosts::repair(cx, &entry.author).await?,
        Way::GhostWithoutThread | Way::BotWithoutThread if parent.is_none() => return Ok(false),
        Way::GhostWithoutThread => {}
        Way::Bot | Way::BotWithoutThread if is_silenced_there(cx, entry).await? => return Ok(false),
        Way::Bot | Way::BotWithoutThread => {}
    }
    let file = first_file(cx, entry, parent).await?;
    let mentioned = if entry.kind == MESSAGE { mentions::of(cx, entry, parent).await? } else { Vec::new() };
    if cx.mapping(entry.seq).is_some() {
        return Ok(true);
    }
    let mut mapping = Mapping {
        room: cx.room_index(),
        sender,
        author: Some(entry.author.clone()),
        kind: entry.kind,
        parent: entry.parent,
        chain: entry.chain.clone(),
        time: Some(entry.time / NANOSECONDS_PER_MS),
        ..Mapping::default()
    };
    let mut content = text::to_matrix(entry.json(), is_by_bot.then_some(&*entry.author));
    if let Some(file) = file {
        content = media::with_caption(file, &content);
    }
    if !mentioned.is_empty() {
        content["m.mentions"] = json!({"user_ids": mentioned});
    }

    match parent.filter(|_| !matches!(way, Way::GhostWithoutThread | Way::BotWithoutThread)) {
        Some(parent) if entry.kind == EDIT => content = text::replacement(&parent.event, content),
        Some(parent) if entry.kind == REACTION => {
            let emoji = cx.settle_spelling(entry.parent, entry.body()["emoji"].as_str().unwrap_or_default());
            mapping.reaction = reaction_of(&entry.author, &emoji);
            content =
                json!({"m.relates_to": {"rel_type": "m.annotation", "event_id": parent.event, "key": emoji}});
        }
        Some(parent) => {
            mapping.thread = Some(parent.thread.clone().unwrap_or_else(|| parent.event.clone()));
            content["m.relates_to"] = reply(parent);
        }
        None => {}
    }
    sending::send(cx, entry, mapping, content).await.map(|()| true)
}

async fn first_file(cx: &Context, entry: &Entry, parent: Option<&Mapping>) -> Result<Option<Value>> {
    match (media::files_of(entry).first(), entry.kind, parent) {
        (Some(file), MESSAGE, _) => media::to_matrix(cx, entry, file).await.map(Some),
        (Some(_), EDIT, Some(original)) => {
            Ok(cx.event(&cx.matrix_room(), &original.event).await?.as_ref().and_then(media::file_in))
        }
        _ => Ok(None),
    }
}

/// Whether it is an existing Matrix room's own rules that refuse the ghost. The bot must not get around them.
async fn is_silenced_there(cx: &Context, entry: &Entry) -> Result<bool> {
    let has_own_rules =
        !cx.record().is_created && entry.kind == MESSAGE && cx.names.ghost(&entry.author).is_some();
    Ok(has_own_rules && cx.standing(&entry.author).await?.may_write())
}

/// Matrix has no nested threads, so a reply to a reply is in the root's thread.
fn reply(parent: &Mapping) -> Value {
    json!({
        "rel_type": "m.thread",
        "event_id": parent.thread.as_ref().unwrap_or(&parent.event),
        "is_falling_back": parent.thread.is_none(),
        "m.in_reply_to": {"event_id": parent.event},
    })
}
