//! Removals of files across a fork.

use serde_json::{Value, json};
use zerocopy::IntoBytes as _;

use super::*;
use crate::wire::attachments::{AttachmentId, FileRemoval};
use crate::wire::hex::Hex;
use crate::wire::people::DeletionMode;
use crate::wire::people::person_id;
use crate::wire::people::repair::{Deleted, RemainsPage};
use crate::wire::rooms::{Guard, KIND_EDIT, fingerprint};

/// The sequence of zed's message with files.
const SEQ: u64 = 3;

fn body_with(ids: &[AttachmentId]) -> Vec<u8> {
    let files: Value = ids.iter().map(|id| json!({"id": format!("{}", Hex(id.as_bytes()))})).collect();
    serde_json::to_vec(&json!({"attachments": files, "text": "mine"})).unwrap()
}

impl Shard {
    fn send_files(&mut self) -> [AttachmentId; 4] {
        self.send_files_in("old", None)
    }

    fn send_files_in(&mut self, room: &'static str, basis: Option<u64>) -> [AttachmentId; 4] {
        let ids = [1, 2, 3, 4].map(|byte| {
            let id = AttachmentId { random: [byte; 11], ..AttachmentId::default() };
            let upload = Upload { id, keep_s: 60_u32.into(), ..Upload::default() };
            let upload = Action::Attachment(Subject { room, ..ZED }, AttachmentChange::Upload(&upload));
            let granted = self.execute(&admin_command(upload, None));
            AttachmentId::all(&granted.chain.0[..size_of::<AttachmentId>()])[0]
        });

        let body = body_with(&ids);
        let message = Command::Publish(Publish { body: &body, ..self.message(room) });
        let guard = Guard { attachments: Some(ids.as_bytes()), basis, ..Guard::default() };
        assert_eq!(self.execute(&admin_command(Action::Plain(message), Some(guard))).seq, SEQ);
        ids
    }

    fn remove_as_moderator(&mut self, id: &AttachmentId) {
        self.remove_in("old", None, id);
    }

    fn remove_in(&mut self, room: &'static str, basis: Option<u64>, id: &AttachmentId) {
        let now: Standing = take(&mut self.ask(RepairQuery::Standing { room, user: "" }).items()).unwrap();
        let edit = Publish { user: "admin", kind: KIND_EDIT, parent: SEQ, ..self.message(room) };
        let removal = FileRemoval {
            epoch: now.epoch.get(),
            head: now.head.get(),
            author: fingerprint(ZED.user),
            person: person_id(TENANT, ZED.user),
            ids: id.as_bytes(),
            body: b"1",
        };
        self.act_at(basis, Action::Entry(edit, Change::RemoveFile(removal)));
    }

    fn act_at(&mut self, basis: Option<u64>, action: Action<'_>) {
        let guard = basis.map(|_| Guard { basis, ..Guard::default() });
        self.execute(&admin_command(action, guard));
    }

    fn send_encrypted_files(&mut self) -> [AttachmentId; 4] {
        let mut list = Vec::new();
        let members = MemberList::encode([(ZED.user, Role::Owner)], &mut list).unwrap();
        let create = Change::Create { kind: RoomKind::Private, settings: Settings::default(), members };
        self.act_at(
            Some(0),
            Action::Entry(Publish { kind: create.kind(), ..self.message("secret") }, create),
        );
        self.act_at(Some(1), Action::Plain(Command::Publish(self.message("secret"))));
        self.send_files_in("secret", Some(1))
    }

    fn last_body(&self) -> Vec<u8> {
        let mut body = Vec::new();
        let mut sink = |it: MessageEvent<'_>| body = it.body.to_vec();
        self.chat.messages(TENANT, "old", &mut self.disk.clone(), &mut sink).unwrap();
        body
    }

    /// The sequences that a repeated deletion of zed would erase.
    fn erasures_of_deletion(&self, op: u64, erases: bool) -> Vec<u64> {
        let deleted = Deleted::whole(person_id(TENANT, ZED.user), time_of(op), DeletionMode::erasing(erases));
        let answer =
            self.ask(RepairQuery::Remains { deleted: deleted.as_bytes(), place: &[], salt: [1; 16] });

        let mut erased = Vec::new();
        for command in RemainsPage::decode(answer.items()).unwrap().commands {
            if let Action::Moderate(erase) = RoomCommand::decode(&mut Reader::new(command)).unwrap().action {
                assert_eq!(erase.user, if erase.author == ZED.user { ZED.user } else { "operator" });
                erased.push(erase.seq);
            }
        }
        erased
    }
}

#[test]
fn lost_removals_are_repeated_once_and_the_other_file_stays() {
    let mut old = Shard::new(4);
    let ids = old.send_files();
    let fork = old.fork();
    ids[1..].iter().for_each(|id| old.remove_as_moderator(id));
    let witness = old.witness(fork);

    let mut shard = Shard::new(4);
    shard.send_files();
    shard.reconcile(&witness);

    assert_eq!(shard.ask(RepairQuery::Files { room: "old", seq: SEQ }).items().rest(), ids[0].as_bytes());
    assert_eq!(shard.last_body(), body_with(&ids[..1]));
    assert!(!shard.reconcile(&witness).iter().any(Step::is_repeat));
}

#[test]
fn a_lost_removal_spares_a_new_message_with_the_same_sequence() {
    let mut old = Shard::new(4);
    let fork = old.fork();
    let ids = old.send_files();
    old.remove_as_moderator(&ids[0]);

    let mut shard = Shard::new(4);
    shard.send_files();
    assert!(!shard.reconcile(&old.witness(fork)).iter().any(Step::is_repeat));
}

#[test]
fn a_repeated_deletion_erases_a_moderators_removal_that_has_outlived_the_message() {
    let mut shard = Shard::new(4);
    let ids = shard.send_files();
    shard.remove_as_moderator(&ids[0]);
    assert_eq!(shard.erasures_of_deletion(shard.op, true), [SEQ - 1, SEQ]);

    let rule = Retain { tenant: TENANT, room: "", user: "admin", messages: Some(1), age_s: None };
    let mut command = Vec::new();
    Command::Retain(rule).encode(&mut command).unwrap();
    shard.execute(&command);

    assert_eq!(shard.erasures_of_deletion(shard.op, true), [SEQ + 1]);
    assert!(shard.erasures_of_deletion(shard.op, false).is_empty());
    assert!(shard.erasures_of_deletion(1, true).is_empty(), "the name has a new user");
}

#[test]
fn a_lost_removal_in_an_encrypted_room_is_only_listed() {
    let mut old = Shard::new(4);
    let ids = old.send_encrypted_files();
    let fork = old.fork();
    old.remove_in("secret", Some(1), &ids[0]);

    let mut shard = Shard::new(4);
    shard.send_encrypted_files();
    let steps = shard.reconcile(&old.witness(fork));
    assert!(steps.iter().any(|it| matches!(it.verdict, Verdict::LeftOut(why) if why.contains("encrypted"))));
    assert!(!steps.iter().any(Step::is_repeat));
}
