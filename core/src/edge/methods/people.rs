//! The methods for profiles, blocks, inbox settings, reports, exports and deletions.

use alloc::vec::Vec;

use super::Call;
use super::tenant::REVOCATION_S;
use crate::edge::api::{Consistency, NamePage, PeopleReply, PeopleRequest, Refusal, Reply, Served};
use crate::edge::codec::documents;
use crate::edge::upstream::{Answer, Question, Step};
use crate::errors::ErrorCode;
use crate::wire::chat::Key;
use crate::wire::people::{
    AccountItem, Deletion, PeopleQuery, PersonChange, Place, Search, decode_profile, names, person_id,
};
use crate::wire::rooms::{Action, Change, Guard, Subject};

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
        let (user, change, key) = match *request {
            PeopleRequest::Inbox { hiding, is_silenced } => {
                (own, PersonChange::Inbox { hiding, is_silenced }, None)
            }
            PeopleRequest::Notify { hiding, level } => {
                self.require_attention()?;
                (own, PersonChange::Notify { hiding, level }, None)
            }
            PeopleRequest::SetProfile { ref user, ref texts } => (
                user.as_deref().unwrap_or(own),
                PersonChange::Profile(texts.each_ref().map(Option::as_deref)),
                None,
            ),
            PeopleRequest::Block { ref user, .. } if user == own => {
                return Err(Refusal::of_member("user", "must be another user"));
            }
            PeopleRequest::Block { ref user, is_on } => {
                (own, PersonChange::Block { user, is_on, stamp: 0 }, None)
            }
            PeopleRequest::Delete { ref user, erases, key } => {
                let shards = self.env.routing.shards_of(tenant).len() as u16;
                (&**user, PersonChange::Delete { erases, shards, keep_s: REVOCATION_S }, key)
            }
            PeopleRequest::Report { key, seq, ref reason } => {
                return self.look_up(Step::Report { key, reason: (**reason).into() }, seq, 1);
            }
            PeopleRequest::Profiles(ref users, ref read) => {
                return self.ask_about(
                    Step::Profiles(users.clone()),
                    PeopleQuery::Profiles { ids: &self.ids_of(users) },
                    read,
                );
            }
            PeopleRequest::Blocks(NamePage { ref after, limit }, ref read) => {
                return self.read_blocks(PeopleQuery::Blocks { tenant, user: own, after, limit }, read);
            }
            PeopleRequest::Export { ref user, from } => return self.export(user, from, 0),
            PeopleRequest::Deletion { ref user, ref after } => {
                return self.ask_about(
                    Step::Deletion,
                    PeopleQuery::Deletion { tenant, user, after },
                    &linearizable(),
                );
            }
        };
        self.submit(Action::Person(Subject { user, ..self.subject() }, change), Guard { key, ..self.guard() })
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
    pub(super) fn list_profiles(
        &mut self,
        users: &[u8],
        Answer { head, mut items, .. }: Answer<'_>,
    ) -> Served {
        let users: Vec<_> =
            names(users).zip(core::iter::from_fn(|| decode_profile(&mut items).ok())).collect();
        self.tell(PeopleReply::Profiles { users: &users, more: head.more })
    }

    #[cold]
    pub(super) fn list_blocks(&mut self, Answer { head, items, .. }: Answer<'_>) -> Served {
        self.tell(PeopleReply::Blocks { users: &Vec::from_iter(names(items.rest())), more: head.more })
    }

    #[cold]
    pub(super) fn describe_deletion(&mut self, Answer { head, mut items, .. }: Answer<'_>) -> Served {
        let state = Deletion::decode(&mut items).ok();
        self.tell(PeopleReply::Deletion {
            state,
            kept: &Vec::from_iter(names(items.rest())),
            more: head.more,
        })
    }

    /// The body of a report on the entry that was read.
    pub(crate) fn report_on(&self, answer: &Answer<'_>, reason: &str) -> Result<Vec<u8>, Refusal> {
        Ok(documents::report_body(&self.entry_read(answer)?, reason))
    }

    pub(crate) fn submit_report(&mut self, key: Option<Key>, body: &[u8]) -> Served {
        self.submit_entry(key, (0, body), Change::Report, Guard::default())
    }

    pub(crate) fn export(&mut self, user: &str, from: Place, reads: u32) -> Served {
        if usize::from(from.shard.get()) >= self.env.routing.shards_of(self.user.tenant).len() {
            return self.check_export(user, from, 0);
        }

        let query = PeopleQuery::Account { tenant: self.user.tenant, user, search: Search::Export, from };
        self.ask_about(Step::Export { user: user.into(), reads: reads + 1 }, query, &linearizable())
    }

    /// Asks the tenant's shard at `index` for an empty page, because the cursor `from` is of an unknown shard. The read
    /// succeeds only if the edge knows all splits of the shard that it asks.
    pub(crate) fn check_export(&mut self, user: &str, from: Place, index: u16) -> Served {
        let end = Place::end_of(index);
        let query =
            PeopleQuery::Account { tenant: self.user.tenant, user, search: Search::Export, from: end };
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
