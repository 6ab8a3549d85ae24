//! What an operator's frame does. The command line and the node both derive the action from the frame, so the audit log
//! shows what the shard receives, and not what a client claims.

use tigerchat_core::fork::reconcile::{Reading, read_by, repeated_by};
use tigerchat_core::shard::map::SYSTEM;
use tigerchat_core::shard::membership::Change;
use tigerchat_core::vsr::edges::limit::RaiseEdges;
use tigerchat_core::wire::PersonChange;
use tigerchat_core::wire::chat::{Command as ChatCommand, Query};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::REQUEST_HEADER;
use tigerchat_core::wire::frame::{Command, FrameHeader};
use tigerchat_core::wire::rooms::{self, Asker, RoomCommand, RoomQuery};
use tigerchat_core::wire::stores::{AttachmentPage, ObjectName, RecordChange, witness_marker};
use tigerchat_core::wire::webhooks::{Order, webhook_of};

use crate::audit::statement::Action;

#[derive(Debug, PartialEq, Eq)]
pub enum Needs {
    /// It changes nothing and shows no user's data.
    Nothing,
    Permit(Action),
    /// No operator command sends it.
    Forbidden,
}

pub fn needs(header: &FrameHeader, body: &[u8]) -> Needs {
    let action = match header.command() {
        Command::PingClient => return Needs::Nothing,
        Command::Reconfigure if body.is_empty() => return Needs::Nothing,
        // A registration, or an empty op.
        Command::Request if body.len() == REQUEST_HEADER => return Needs::Nothing,
        Command::Query => return query(Asker::split(body).1),
        Command::Reconfigure => match RaiseEdges::decode(body) {
            Some(RaiseEdges(edges)) => Some(Action::EdgeLimit { edges }),
            None => Change::decode(body).ok().map(change),
        },
        Command::HandOver => Some(Action::TransferLeader { to: header.transfer_target().map(|id| id.0) }),
        Command::Request => body.get(REQUEST_HEADER..).and_then(command),
        _ => None,
    };
    action.map_or(Needs::Forbidden, Needs::Permit)
}

fn change(change: Change) -> Action {
    let text = |address: Vec<u8>| String::from_utf8_lossy(&address).into_owned();
    match change {
        Change::Standby { id, address } => Action::Standby { replica: id.0, address: text(address) },
        Change::Promote { id } => Action::Promote { replica: id.0 },
        Change::Remove { id } => Action::Remove { replica: id.0 },
        Change::Replace { lost, id, address } => {
            Action::ReplaceReplica { lost: lost.0, replica: id.0, address: text(address) }
        }
    }
}

/// The action of a request that holds exactly one command.
fn command(commands: &[u8]) -> Option<Action> {
    let mut reader = Reader::new(commands);
    let command = RoomCommand::decode(&mut reader).ok()?;
    reader.finish().ok()?;
    Some(match command.action {
        rooms::Action::Plain(ChatCommand::Erase(it)) => {
            Action::Erase { tenant: it.tenant.0, room: it.room.into(), seq: it.seq, now: it.now }
        }
        rooms::Action::Person(eraser, PersonChange::Withdraw(it)) if !it.room.is_empty() => {
            Action::Erase { tenant: eraser.tenant.0, room: it.room.into(), seq: it.seq, now: it.now }
        }
        rooms::Action::Plain(ChatCommand::Retain(it)) => Action::Retention {
            tenant: it.tenant.0,
            room: it.room.into(),
            messages: it.messages,
            age_s: it.age_s,
        },
        rooms::Action::Plain(ChatCommand::Publish(it)) if it.tenant == SYSTEM && it.parent == 0 => {
            let ((tenant, webhook), Order { room, seq, is_skip: skip, .. }) =
                (webhook_of(it.room)?, Order::decode(it.body)?);
            Action::WebhookOrder { tenant: tenant.0, webhook: webhook.into(), room: room.into(), seq, skip }
        }
        rooms::Action::Attachment(..) => match ObjectName::reclaimed_by(&command.action) {
            Some(object) => Action::StoreReclaim { object: object.to_string() },
            None => Action::StoreAdopt {
                marker: witness_marker(RecordChange::of(&command.action)?.new.witness.get()),
            },
        },
        rooms::Action::Grow(sizes) => Action::Capacity { sizes: sizes.to_array() },
        rooms::Action::Revoke(it, keep_s) => {
            Action::Revoke { tenant: it.tenant.0, user: it.user.into(), keep_s }
        }
        other => {
            let (kind, it) = repeated_by(&other)?;
            Action::RegionReapply {
                what: kind.name().into(),
                tenant: it.tenant.0,
                room: it.room.into(),
                user: it.user.into(),
            }
        }
    })
}

fn query(query: &[u8]) -> Needs {
    match (Query::decode(query), RoomQuery::decode(query)) {
        (Ok(Query::Retention { .. }), _) | (_, Ok(RoomQuery::Capacity)) => Needs::Nothing,
        _ if AttachmentPage::is_query(query) => Needs::Permit(Action::Attachments),
        (Ok(Query::History { tenant, room, .. }), _) => {
            Needs::Permit(Action::ReadRoom { tenant: tenant.0, room: room.into() })
        }
        (_, Ok(RoomQuery::Changed { tenant, .. } | RoomQuery::Info { tenant, .. })) => {
            Needs::Permit(Action::Rooms { tenant: tenant.0 })
        }
        _ => match read_by(query) {
            Some(Reading::Progress) => Needs::Nothing,
            Some(Reading::Room(tenant, room)) => {
                Needs::Permit(Action::ReadRoom { tenant: tenant.0, room: room.into() })
            }
            Some(Reading::Users(tenant)) => Needs::Permit(Action::ReadUsers { tenant: tenant.0 }),
            None => Needs::Forbidden,
        },
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::types::{ClusterId, TenantId};
    use tigerchat_core::wire::retention::Retain;
    use tigerchat_runtime::shard::SHARD;

    use super::*;

    fn request(commands: &[ChatCommand<'_>]) -> Needs {
        let mut body = vec![0; REQUEST_HEADER];
        commands.iter().for_each(|command| command.encode(&mut body).unwrap());
        needs(&FrameHeader::new(Command::Request, ClusterId(1), SHARD), &body)
    }

    #[test]
    fn a_request_is_one_known_action_or_forbidden() {
        let (tenant, room, user) = (TenantId(2), "general", "operator");
        let retain = ChatCommand::Retain(Retain { tenant, room, user, messages: Some(5), age_s: None });
        let action = Action::Retention { tenant: 2, room: room.into(), messages: Some(5), age_s: None };
        assert_eq!(request(&[]), Needs::Nothing);
        assert_eq!(request(&[retain]), Needs::Permit(action));
        assert_eq!(request(&[retain, retain]), Needs::Forbidden, "a permit covers one command");
        assert_eq!(request(&[ChatCommand::RoomOpen { tenant, room, user }]), Needs::Forbidden);
    }
}
