//! The methods for profiles, blocks, inbox settings, exports and deletions.

use alloc::vec::Vec;

use super::Call;
use super::tenant::REVOCATION_S;
use crate::edge::api::{
    Consistency, NamePage, PeopleReply, PeopleRequest, Refusal, Reply, Served, ShownUser,
};
use crate::edge::upstream::{Answer, Question, Step};
use crate::errors::ErrorCode;
use crate::wire::chat::Key;
use crate::wire::people::{
    AccountItem, Deletion, DeletionMode, PeopleQuery, PersonChange, Place, RoomEffects, Scope, Search,
    decode_profile, names, person_id,
};
use crate::wire::rooms::{Action, Guard, Subject, Variant};

/// The reads without an item after which an export's page is sent empty.
const EXPORT_READS_MAX: u32 = 32;

fn linearizable() -> Consistency {
    Consistency { linearizable: true, ..Consistency::default() }
}

impl Call<'_> {
    #[cold]
    pub(crate) fn people(&mut self, request: &PeopleRequest<'_>) -> Served {
        let Subject { tenant, user: own, .. } = self.subject();
        if !self.upstream.support.rules().people {
            return Err(ErrorCode::UpgradePending.into());
        }
        let (user, change) = match *request {
            PeopleRequest::Inbox { hiding, is_silenced } => {
                (own, PersonChange::Inbox { hiding, is_silenced })
            }
            PeopleRequest::Notify { hiding, level } => {
                self.require_attention()?;
                (own, PersonChange::Notify { hiding, level })
            }
            PeopleRequest::SetProfile { ref user, ref texts } => (
                user.as_deref().unwrap_or(own),
                PersonChange::Profile(texts.each_ref().map(Option::as_deref)),
            ),
            PeopleRequest::Block { ref user, .. } if user == own => {
                return Err(Refusal::of_member("user", "must be another user"));
            }
            PeopleRequest::Block { ref user, is_on } => (own, PersonChange::Block { user, is_on, stamp: 0 }),
            PeopleRequest::Delete { ref user, mode, key } => return self.delete_user(user, mode, key),
            PeopleRequest::Report { key, seq, ref reason } => return self.report(key, seq, reason),
            PeopleRequest::Profiles(ref users, ref read) => {
                return self.ask_about(
                    Step::Profiles(users.clone()),
                    PeopleQuery::Profiles { ids: &self.ids_of(users), marks_deleted: true },
                    read,
                );
            }
            PeopleRequest::Blocks(NamePage { ref after, limit }, ref read) => {
                return self.read_blocks(PeopleQuery::Blocks { tenant, user: own, after, limit }, read);
            }
            PeopleRequest::Export { ref user, from } => return self.export(user, from, 0),
            PeopleRequest::Deletion { ref user, ref after, ref rooms_after } => {
                return self.ask_about(
                    Step::Deletion,
                    PeopleQuery::Deletion { tenant, user, after, rooms_after: Some(rooms_after) },
                    &linearizable(),
                );
            }
        };
        self.submit(Action::Person(Subject { user, ..self.subject() }, change), self.guard())
    }

    fn delete_user(&mut self, user: &str, mode: DeletionMode, key: Option<Key>) -> Served {
        let variant = mode.has_options().then_some(Variant::Deletion(mode));
        if variant.is_some() && !self.upstream.support.expected_rules().accounts {
            return Err(ErrorCode::UpgradePending.into());
        }

        let shards = self.env.routing.shards_of(self.user.tenant).len() as u16;
        let change = PersonChange::Delete { erases: mode.erases(), shards, keep_s: REVOCATION_S };
        self.submit(
            Action::Person(Subject { user, ..self.subject() }, change),
            Guard { key, variant, ..self.guard() },
        )
    }

    /// Asks the tenant's first shard whether any of a direct room's users is still deleted.
    pub(crate) fn check_direct_users(&mut self, users: &[u8], is_encrypted: bool) -> Served {
        let query = PeopleQuery::Profiles { ids: &self.ids_of(users), marks_deleted: true };
        self.ask_about(Step::DirectUsers { users: users.into(), is_encrypted }, query, &linearizable())
    }

    pub(super) fn ids_of(&self, users: &[u8]) -> Vec<u8> {
        let mut ids = Vec::new();
        names(users).for_each(|user| ids.extend_from_slice(&person_id(self.user.tenant, user)));
        ids
    }

    #[inline(never)]
    pub(super) fn ask_about(&mut self, step: Step, query: PeopleQuery<'_>, read: &Consistency) -> Served {
        self.ask(self.read_before(step, Question::People(query), read))
    }

    /// Only later changes cause `blocks_changed`, so the list must include all that the feed has passed.
    fn read_blocks(&mut self, query: PeopleQuery<'_>, read: &Consistency) -> Served {
        let mut read = self.read_before(Step::Blocks, Question::People(query), read);
        read.floor = read.floor.max(self.upstream.feed.last_seen());
        self.ask(read)
    }

    pub(super) fn tell(&mut self, reply: PeopleReply<'_>) -> Served {
        self.reply(&Reply::People(reply, self.floor()))
    }

    #[cold]
    pub(super) fn list_profiles(&mut self, users: &[u8], answer: Answer<'_>) -> Served {
        self.tell(PeopleReply::Profiles { users: &shown_users(users, &answer), more: answer.head.more })
    }

    #[cold]
    pub(super) fn list_blocks(&mut self, Answer { head, items, .. }: Answer<'_>) -> Served {
        self.tell(PeopleReply::Blocks { users: &Vec::from_iter(names(items.rest())), more: head.more })
    }

    #[cold]
    pub(super) fn describe_deletion(&mut self, Answer { head, mut items, .. }: Answer<'_>) -> Served {
        let state = Deletion::decode(&mut items).ok();
        let decode = |_| Some((items.short_str().ok()?, RoomEffects(items.u8().ok()?)));
        let rooms: Vec<_> = (0..head.thread[0]).map_while(decode).collect();
        self.tell(PeopleReply::Deletion {
            rooms: &rooms,
            more_rooms: head.thread[1] > 0,
            state,
            kept: &Vec::from_iter(names(items.rest())),
            more: head.more,
        })
    }

    pub(crate) fn export(&mut self, user: &str, from: Place, reads: u32) -> Served {
        if usize::from(from.shard.get()) >= self.env.routing.shards_of(self.user.tenant).len() {
            return self.check_export(user, from, 0);
        }

        let query = PeopleQuery::Account {
            tenant: self.user.tenant,
            user,
            search: Search::Export,
            from,
            scope: Some(Scope::default()),
        };
        self.ask_about(Step::Export { user: user.into(), reads: reads + 1 }, query, &linearizable())
    }

    /// Asks the tenant's shard at `index` for an empty page, because the cursor `from` is of an unknown shard. The read
    /// succeeds only if the edge knows all splits of the shard that it asks.
    pub(crate) fn check_export(&mut self, user: &str, from: Place, index: u16) -> Served {
        let end = Place::end_of(index);
        let query = PeopleQuery::Account {
            tenant: self.user.tenant,
            user,
            search: Search::Export,
            from: end,
            scope: None,
        };
        self.ask_about(Step::ExportCheck { user: user.into(), from, index }, query, &linearizable())
    }

    /// Sends a page of an export, or returns the place from which to read on.
    pub(crate) fn send_export(
        &mut self,
        user: &str,
        reads: u32,
        mut answer: Answer<'_>,
    ) -> Result<Option<Place>, Refusal> {
        self.check_answer(&answer)?;
        let next = Place::decode(&mut answer.items).map_err(|_| ErrorCode::Internal)?;
        let next = (usize::from(next.shard.get()) < self.env.routing.shards_of(self.user.tenant).len())
            .then_some(next);
        let items: Vec<_> = core::iter::from_fn(|| AccountItem::decode(&mut answer.items).ok()).collect();
        if items.is_empty() && next.is_some() && reads < EXPORT_READS_MAX {
            return Ok(next);
        }
        self.tell(PeopleReply::Export { user, items: &items, next }).map(|()| None)
    }
}

/// The first of the encoded users, as far as an answer has their profiles.
pub(crate) fn shown_users<'a>(users: &'a [u8], answer: &Answer<'a>) -> Vec<ShownUser<'a>> {
    let mut items = answer.items.clone();
    let decode = |name| {
        let profile = decode_profile(&mut items).ok()?;
        Some(ShownUser { name, profile, is_deleted: answer.head.older && items.u8().ok()? > 0 })
    };
    names(users).map_while(decode).collect()
}
