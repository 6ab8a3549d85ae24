//! A fork that loses a message of a global room that a peer has, with or without its upload.

use zerocopy::{FromBytes as _, IntoBytes as _};

use super::misses::{ADMIN, ANN, BOB, Peer, encode, regions};
use super::withholding::record_history;
use super::*;
use crate::chat::comparison::{Comparison, ObjectState, StoredObject};
use crate::chat::global::ExportQuery;
use crate::chat::tables::{CopyState, GlobalRow, Row};
use crate::fork::lost_uploads::{self, WritableShards};
use crate::fork::reconcile::{Shards, Unreadable};
use crate::store::rows::Source;
use crate::types::{ClusterId, RELEASE, ShardId};
use crate::wire::attachments::{AttachmentChange, AttachmentId, Garbage, Sweep, Upload};
use crate::wire::chat::ANSWER_HEAD;
use crate::wire::global::{GlobalChange, PeerPosition};
use crate::wire::hex::Hex;
use crate::wire::rooms::{Change, Finding, Guard, MemberList, Role, RoomKind, Settings, Subject};

const KEEP_S: u32 = 30;

fn upload(shard: &mut Harness, by: Subject<'_>) -> AttachmentId {
    let upload = Upload {
        size: 1.into(),
        tenant_most: 9.into(),
        user_most: 9.into(),
        keep_s: KEEP_S.into(),
        ..Upload::default()
    };
    let outcome =
        shard.run_from_disk(&encode(Action::Attachment(by, AttachmentChange::Upload(&upload)), None));
    assert_eq!(outcome.error, None);
    AttachmentId::read_from_prefix(&outcome.chain.0).unwrap().0
}

fn let_uploads_become_due(shard: &mut Harness) {
    for _ in 0..KEEP_S {
        shard.run_from_disk(&encode(Action::Attachment(ADMIN, AttachmentChange::Forget(&[])), None));
    }
}

/// The objects that a sweep would remove. Its pages have two items.
fn removals(shard: &mut Harness) -> Vec<AttachmentId> {
    let space = u32::try_from(2 * size_of::<Garbage>()).unwrap() | Sweep::CHECKS_OWNERS;
    let sweep = Sweep { space: space.into(), ..Sweep::default() };
    let mut cursor = Vec::new();
    let mut ids = Vec::new();
    loop {
        let mut answer = Vec::<u8>::new();
        attachments::sweep(&shard.chat, &sweep, &cursor, &mut shard.disk, &mut answer).unwrap();
        let mut items = Reader::new(&answer[ANSWER_HEAD..]);
        let [next, _, garbage] = [(); 3].map(|()| items.long().unwrap());

        ids.extend(Garbage::all(garbage).iter().filter(|it| it.removes > 0).map(|it| it.id));
        if next.is_empty() {
            return ids;
        }
        cursor = next.to_vec();
    }
}

/// What the fork loses besides bob's message.
#[derive(Default)]
struct Loss {
    has_uploads: bool,
    /// An earlier message of ann, which has the same body and no files.
    has_quote: bool,
}

struct Forked {
    home: Harness,
    peer: Harness,
    /// The file of bob's lost message.
    named: AttachmentId,
    /// Another upload of bob, and an upload of ann whose id the message quotes.
    unused: [AttachmentId; 2],
    lost_messages: u64,
}

impl Forked {
    /// All uploads are due, and the home has yet to record its new history.
    fn new() -> Self {
        Self::losing(Loss::default())
    }

    fn without_uploads() -> Self {
        Self::losing(Loss { has_uploads: true, ..Loss::default() })
    }

    fn losing(loss: Loss) -> Self {
        let mut old = Harness::of_release(RELEASE);
        let mut peer = Peer::of(&mut old);
        old.chat.set_history(1, false, 0);
        record_history(&mut old);

        old.flush();
        let before_uploads = old.replica();
        let named = upload(&mut old, BOB);
        let unused = [BOB, ANN].map(|by| upload(&mut old, by));
        old.flush();
        let mut home = if loss.has_uploads { before_uploads } else { old.replica() };

        let body = format!(r#"["{0}","{0}","{1}"]"#, Hex(named.as_bytes()), Hex(unused[1].as_bytes()));
        if loss.has_quote {
            let quote = publish(Publish { body: body.as_bytes(), ..old.entry(ANN, 0) });
            assert_eq!(old.run_from_disk(&encode(Action::Plain(quote), None)).error, None);
        }
        let lost = publish(Publish { body: body.as_bytes(), ..old.entry(BOB, 0) });
        let guard = Guard { attachments: Some(named.as_bytes()), ..Guard::default() };
        assert_eq!(old.run_from_disk(&encode(Action::Plain(lost), Some(guard))).error, None);
        peer.catch_up(&mut old);

        let_uploads_become_due(&mut home);
        home.chat.set_history(2, false, 0);
        Self { home, peer: peer.shard, named, unused, lost_messages: 1 + u64::from(loss.has_quote) }
    }

    fn next_import(&mut self, after: PeerPosition) -> Vec<u8> {
        let [eu, us] = regions();
        let query = ExportQuery { tenant: TENANT, name: "r", ends: [us, eu], after, clock: 0 };
        let mut answer = Vec::new();
        global::export(&self.peer.chat, query, &mut self.peer.disk, &mut answer).unwrap();

        let batch = &answer[ANSWER_HEAD + size_of::<PeerPosition>()..];
        encode(Action::Global(ADMIN, GlobalChange::Import(batch)), None)
    }

    /// Brings the message back, and requires that nothing is removed before that.
    fn catch_up(&mut self) {
        assert_eq!(removals(&mut self.home), []);
        record_history(&mut self.home);

        let probe = self.next_import(PeerPosition::default());
        let outcome = self.home.run_from_disk(&probe);
        assert_eq!(removals(&mut self.home), []);

        let entries = self.next_import(PeerPosition::read_from_prefix(&outcome.chain.0).unwrap().0);
        assert_eq!(self.home.probe(&entries).seq, self.lost_messages);
    }

    /// The states of the message's file and of bob's unused upload, after an operator's search.
    fn settle(&mut self, before_commit: Option<Vec<u8>>) -> [ObjectState; 2] {
        let ids = [self.named, self.unused[0]];
        let mut comparison = Comparison::new(ClusterId(0));
        for id in ids {
            comparison.add_object(StoredObject {
                name: id.object(TENANT),
                size: 1,
                ..StoredObject::default()
            });
        }

        let mut operator = Operator { shard: &mut self.home, before_commit };
        lost_uploads::settle(&mut operator, &[ShardId(1)], &mut comparison).unwrap();

        let states = [ObjectState::Served, ObjectState::Unknown, ObjectState::UnknownGlobal];
        ids.map(|id| states.into_iter().find(|it| comparison.objects(*it).any(|name| name.id == id)).unwrap())
    }

    fn erasure(&self) -> Vec<u8> {
        let epoch = self.home.chat.room(TENANT, "r").unwrap().epoch;
        self.home.erasing(epoch, 1 + self.lost_messages, Finding::Nothing)
    }
}

struct Operator<'a> {
    shard: &'a mut Harness,
    /// A command that overtakes the operator's first.
    before_commit: Option<Vec<u8>>,
}

impl Shards for Operator<'_> {
    fn query(&mut self, _: ShardId, query: &[u8]) -> Result<Vec<u8>, Unreadable> {
        let mut answer = Vec::<u8>::new();
        self.shard.chat.query(query, &mut self.shard.disk, &mut answer).unwrap();
        Ok(answer)
    }

    fn random(&mut self) -> [u8; 16] {
        [0; 16]
    }
}

impl WritableShards for Operator<'_> {
    fn submit(&mut self, _: ShardId, command: &[u8]) -> Result<Option<ErrorCode>, Unreadable> {
        if let Some(other) = self.before_commit.take() {
            assert_eq!(self.shard.run_from_disk(&other).error, None);
        }

        // A probe expects success.
        self.shard.flush();
        let refusal = self.shard.replica().run_from_disk(command).error;
        Ok(refusal.or_else(|| self.shard.probe(command).error))
    }
}

#[test]
fn a_lost_upload_waits_for_its_message_and_ends_with_it() {
    let mut forked = Forked::without_uploads();
    assert_eq!(forked.settle(None), [ObjectState::UnknownGlobal; 2]);

    forked.catch_up();
    assert_eq!(forked.settle(None), [ObjectState::Served, ObjectState::Unknown]);
    assert_eq!(removals(&mut forked.home), []);

    assert_eq!(forked.home.run_from_disk(&forked.erasure()).error, None);
    assert_eq!(removals(&mut forked.home), [forked.named]);
}

#[test]
fn a_lost_upload_is_unknown_if_its_message_is_erased_during_or_before_the_search() {
    let mut forked = Forked::without_uploads();
    forked.catch_up();
    assert_eq!(forked.settle(Some(forked.erasure())), [ObjectState::Unknown; 2]);
    assert_eq!(forked.settle(None), [ObjectState::Unknown; 2]);
}

#[test]
fn a_quote_does_not_keep_the_lost_upload_of_an_erased_message() {
    let mut forked = Forked::losing(Loss { has_uploads: true, has_quote: true });
    forked.catch_up();
    assert_eq!(forked.home.run_from_disk(&forked.erasure()).error, None);
    assert_eq!(forked.settle(None), [ObjectState::Unknown; 2]);
}

#[test]
fn an_earlier_quote_does_not_take_a_lost_upload_from_its_message() {
    let mut forked = Forked::losing(Loss { has_uploads: true, has_quote: true });
    forked.catch_up();
    assert_eq!(forked.settle(None), [ObjectState::Served, ObjectState::Unknown]);

    assert_eq!(forked.home.run_from_disk(&forked.erasure()).error, None);
    assert_eq!(removals(&mut forked.home), [forked.named]);
}

#[test]
fn a_quote_does_not_take_its_authors_unused_upload() {
    let mut forked = Forked::losing(Loss { has_quote: true, ..Loss::default() });
    forked.catch_up();
    assert_eq!(removals(&mut forked.home), forked.unused);
}

#[test]
fn no_lost_upload_is_unknown_while_a_peer_is_ahead_again() {
    let mut forked = Forked::without_uploads();
    forked.catch_up();
    assert_eq!(forked.peer.run_from_disk(&forked.peer.sending(ANN, 0, None)).error, None);

    let probe = forked.next_import(PeerPosition::default());
    assert_eq!(forked.home.run_from_disk(&probe).error, None);
    assert_eq!(forked.settle(None), [ObjectState::Served, ObjectState::UnknownGlobal]);
}

#[test]
fn a_returned_message_keeps_its_file_until_it_is_erased() {
    let mut forked = Forked::new();
    forked.catch_up();
    let Forked { mut home, named, unused, .. } = forked;
    assert_eq!(removals(&mut home), unused);

    // Without its due time, only the message's erasure can list the file.
    let row = home.chat.attachment(&mut Source::new(&mut home.disk), TENANT, &named).unwrap();
    let due = Garbage { id: named, due_s: row.due_s.into(), ..Garbage::default() };
    home.run_from_disk(&encode(Action::Attachment(ADMIN, AttachmentChange::Forget(due.as_bytes())), None));

    let epoch = home.chat.room(TENANT, "r").unwrap().epoch;
    assert_eq!(home.run_from_disk(&home.erasing(epoch, 2, Finding::Nothing)).error, None);
    assert_eq!(removals(&mut home), [unused[0], unused[1], named]);
}

#[test]
fn an_immutable_room_holds_its_uploads_although_it_withholds_no_text() {
    let mut forked = Forked::new();
    let chat = &mut forked.home.chat;
    let room = chat.rooms.find(&chat.forest, TENANT, "r").unwrap();
    <GlobalRow as Row>::at_mut(&mut chat.forest, room).state_mut().flags |= CopyState::MADE_IMMUTABLE;
    assert!(!chat.withholds(room));

    forked.catch_up();
    assert_eq!(removals(&mut forked.home), forked.unused);
}

#[test]
fn a_page_of_held_uploads_does_not_end_the_sweep() {
    let mut home = Forked::new().home;
    record_history(&mut home);

    let local = Subject { room: "local", ..ANN };
    let mut list = Vec::new();
    let members = MemberList::encode([("bob", Role::Member)], &mut list).unwrap();
    let create = Change::Create { kind: RoomKind::Open, settings: Settings::default(), members };
    assert_eq!(home.run_from_disk(&home.changing(local, 0, create, None)).error, None);

    let later = upload(&mut home, local);
    let_uploads_become_due(&mut home);
    assert_eq!(removals(&mut home), [later]);
}
