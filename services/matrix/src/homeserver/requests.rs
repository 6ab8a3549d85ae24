//! The bridge's requests as those of the client-server API.

use std::borrow::Cow;
use std::fmt::Display;

use ruma::api::auth_scheme::{AuthScheme, SendAccessToken};
use ruma::api::client::account::register::{self, LoginType};
use ruma::api::client::alias::{create_alias, delete_alias};
use ruma::api::client::appservice::request_ping;
use ruma::api::client::config::{get_global_account_data, set_global_account_data};
use ruma::api::client::membership::{
    ban_user, invite_user, join_room_by_id_or_alias, kick_user, leave_room, unban_user,
};
use ruma::api::client::message::{get_message_events, send_message_event};
use ruma::api::client::profile::{get_profile, set_display_name};
use ruma::api::client::redact::redact_event;
use ruma::api::client::room::create_room::{self, v3::RoomPreset};
use ruma::api::client::room::get_room_event;
use ruma::api::client::state::{get_state_event_for_key, get_state_events, send_state_event};
use ruma::api::path_builder::VersionHistory;
use ruma::api::{
    AppserviceUserIdentity, Direction, MatrixVersion, OutgoingRequest, OutgoingRequestAppserviceExt as _,
    SupportedVersions,
};
use ruma::serde::Raw;
use ruma::{IdParseError, MilliSecondsSinceUnixEpoch, OwnedRoomId, OwnedUserId, UInt};
use serde_json::{Value, json};
use tigerchat_matrix_core::{Change, Failure, Names, Request};

use super::service_id;
use crate::config::Secret;

/// The type of the bot's account data.
const NOTE: &str = "tigerchat.bridge";

type Encoded = Result<hyper::Request<Vec<u8>>, Failure>;

fn note_type(page: Option<u64>) -> String {
    page.map_or(NOTE.into(), |number| format!("{NOTE}.{number}"))
}

/// What a homeserver would answer.
pub(super) fn invalid(cause: impl Display) -> Failure {
    let body = json!({"errcode": "M_INVALID_PARAM", "error": cause.to_string()});
    Failure::of_homeserver(400, &body.to_string(), None)
}

fn id<T: TryFrom<String, Error = IdParseError>>(text: String) -> Result<T, Failure> {
    T::try_from(text).map_err(invalid)
}

fn raw<T>(json: &Value) -> Raw<T> {
    Raw::from_json(serde_json::value::to_raw_value(json).expect("it is JSON"))
}

#[derive(Debug)]
pub(super) struct Encoder {
    pub(super) url: String,
    pub(super) token: Secret,
    pub(super) names: Names,
}

impl Encoder {
    /// Without a `sender`, the request is the bot's.
    pub(super) fn build<R>(&self, request: R, sender: Option<String>) -> Encoded
    where
        R: OutgoingRequest<PathBuilder = VersionHistory>,
        for<'a> R::Authentication: AuthScheme<Input<'a> = SendAccessToken<'a>>,
    {
        self.build_for(MatrixVersion::V1_7, request, sender)
    }

    /// Media needs a later version of the API than the rest.
    pub(super) fn build_media<R>(&self, request: R) -> Encoded
    where
        R: OutgoingRequest<PathBuilder = VersionHistory>,
        for<'a> R::Authentication: AuthScheme<Input<'a> = SendAccessToken<'a>>,
    {
        self.build_for(MatrixVersion::V1_11, request, None)
    }

    fn build_for<R>(&self, version: MatrixVersion, request: R, sender: Option<String>) -> Encoded
    where
        R: OutgoingRequest<PathBuilder = VersionHistory>,
        for<'a> R::Authentication: AuthScheme<Input<'a> = SendAccessToken<'a>>,
    {
        let sender: Option<OwnedUserId> = sender.map(id).transpose()?;
        let identity = sender.as_deref().map(AppserviceUserIdentity::new).unwrap_or_default();
        let versions = SupportedVersions { versions: [version].into(), features: [].into() };
        let token = SendAccessToken::Appservice(&self.token.0);
        request
            .try_into_http_request_with_identity(&self.url, token, identity, Cow::Owned(versions))
            .map_err(invalid)
    }

    fn get_note(&self, page: Option<u64>) -> Encoded {
        let bot = id(self.names.bot())?;
        self.build(get_global_account_data::v3::Request::new(bot, note_type(page).into()), None)
    }

    fn set_note(&self, page: Option<u64>, content: &Value) -> Encoded {
        let bot = id(self.names.bot())?;
        self.build(
            set_global_account_data::v3::Request::new_raw(bot, note_type(page).into(), raw(content)),
            None,
        )
    }

    pub(super) fn encode(&self, request: Request) -> Encoded {
        let page = request.note_page();
        match request {
            Request::Ping => self.build(request_ping::v1::Request::new(service_id(&self.names)), None),
            Request::GetNote => self.get_note(None),
            Request::GetState { .. } if page.is_some() => self.get_note(page),
            Request::SetNote { content } => self.set_note(page, &content),
            Request::Profile { user } => self.build(get_profile::v3::Request::new(id(user)?), None),
            Request::Register { user } => self.register(&id(user)?),
            #[allow(deprecated, reason = "its successor needs Matrix 1.16")]
            Request::SetName { sender, name } => {
                self.build(set_display_name::v3::Request::new(id(sender.clone())?, Some(name)), Some(sender))
            }
            Request::CreateRoom { is_private, levels, state } => {
                self.create_room(is_private, &levels, &state)
            }
            Request::SetAlias { alias, room } => {
                self.build(create_alias::v3::Request::new(id(alias)?, id(room)?), None)
            }
            Request::DeleteAlias { alias } => self.build(delete_alias::v3::Request::new(id(alias)?), None),
            Request::Join { sender, room, via } => {
                let mut request = join_room_by_id_or_alias::v3::Request::new(id(room)?);
                request.via.extend(via.map(id).transpose()?);
                self.build(request, Some(sender))
            }
            Request::Leave { sender, room } => self.leave(sender, room, None),
            Request::Send { sender, room, kind: "m.room.member", content, .. } => {
                self.leave(sender, room, content["reason"].as_str())
            }
            Request::Member { room, user, change } => self.change_member(id(room)?, id(user)?, change),
            Request::Send { sender, room, kind: "m.room.redaction", transaction, content, .. } => {
                let event = content["redacts"].as_str().unwrap_or_default().into();
                self.redact(Some(sender), room, event, transaction)
            }
            Request::Send { sender, room, kind, transaction, content, time } => {
                let mut request = send_message_event::v3::Request::new_raw(
                    id(room)?,
                    transaction.into(),
                    kind.into(),
                    raw(&content),
                );
                request.timestamp = time.and_then(UInt::new).map(MilliSecondsSinceUnixEpoch);
                self.build(request, Some(sender))
            }
            Request::Redact { room, event, transaction } => self.redact(None, room, event, transaction),
            Request::State { room } => self.build(get_state_events::v3::Request::new(id(room)?), None),
            Request::GetState { room, kind, key } => {
                self.build(get_state_event_for_key::v3::Request::new(id(room)?, kind.into(), key), None)
            }
            Request::SetState { room, kind, content } => self.build(
                send_state_event::v3::Request::new_raw(id(room)?, kind.into(), String::new(), raw(&content)),
                None,
            ),
            Request::Messages { room, from, is_backward, limit } => {
                self.messages(id(room)?, from, is_backward, limit)
            }
            Request::Event { room, event } => {
                self.build(get_room_event::v3::Request::new(id(room)?, id(event)?), None)
            }
            Request::CopyToMatrix { .. } | Request::Measure { .. } | Request::CopyToStore { .. } => {
                unreachable!("a file takes several requests")
            }
        }
    }

    fn leave(&self, sender: String, room: String, reason: Option<&str>) -> Encoded {
        let mut request = leave_room::v3::Request::new(id(room)?);
        request.reason = reason.map(String::from);
        self.build(request, Some(sender))
    }

    fn redact(&self, sender: Option<String>, room: String, event: String, transaction: String) -> Encoded {
        self.build(redact_event::v3::Request::new(id(room)?, id(event)?, transaction.into()), sender)
    }

    fn messages(&self, room: OwnedRoomId, from: Option<String>, is_backward: bool, limit: usize) -> Encoded {
        let direction = if is_backward { Direction::Backward } else { Direction::Forward };
        let mut request = get_message_events::v3::Request::new(room, direction);
        request.from = from;
        request.limit = UInt::new_saturating(limit as u64);
        self.build(request, None)
    }

    fn register(&self, user: &OwnedUserId) -> Encoded {
        let mut request = register::v3::Request::new();
        request.username = Some(user.localpart().into());
        (request.login_type, request.inhibit_login) = (Some(LoginType::ApplicationService), true);
        self.build(request, None)
    }

    fn create_room(&self, is_private: bool, levels: &Value, state: &[(&str, Value)]) -> Encoded {
        let mut request = create_room::v3::Request::new();
        request.preset = Some(if is_private { RoomPreset::PrivateChat } else { RoomPreset::PublicChat });
        request.power_level_content_override = Some(raw(levels));
        let event = |(kind, content): &(&str, Value)| {
            raw(&json!({"type": kind, "state_key": "", "content": content}))
        };
        request.initial_state = state.iter().map(event).collect();
        self.build(request, None)
    }

    fn change_member(&self, room: OwnedRoomId, user: OwnedUserId, change: Change) -> Encoded {
        match change {
            Change::Invite => self.build(
                invite_user::v3::Request::new(room, invite_user::v3::InviteUserId::new(user).into()),
                None,
            ),
            Change::Kick => self.build(kick_user::v3::Request::new(room, user), None),
            Change::Ban => self.build(ban_user::v3::Request::new(room, user), None),
            Change::Unban => self.build(unban_user::v3::Request::new(room, user), None),
        }
    }
}
