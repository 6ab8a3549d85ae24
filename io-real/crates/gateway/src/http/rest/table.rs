//! The routes that stand for one command each.

use axum::http::Method;

use crate::schema;

#[derive(Debug)]
pub(super) struct Route {
    pub(super) verb: Method,
    /// Each parameter has the name of a member of the command.
    pub(super) path: &'static str,
    pub(super) command: &'static str,
    /// A member that the route adds, with its JSON value.
    pub(super) fixed: Option<(&'static str, &'static str)>,
    /// It succeeds with 201.
    pub(super) creates: bool,
}

const fn route(verb: Method, path: &'static str, command: &'static str) -> Route {
    Route { verb, path, command, fixed: None, creates: false }
}

const fn creating(path: &'static str, command: &'static str) -> Route {
    Route { verb: Method::POST, path, command, fixed: None, creates: true }
}

const fn reaction(verb: Method, remove: &'static str) -> Route {
    let path = "/v1/rooms/{room}/messages/{seq}/reactions/{emoji}";
    Route { verb, path, command: "react", fixed: Some(("remove", remove)), creates: false }
}

pub(super) static ROUTES: &[Route] = &[
    creating("/v1/rooms", "room_create"),
    route(Method::PUT, "/v1/rooms/{room}", "room_open"),
    route(Method::GET, "/v1/rooms/{room}", "room_info"),
    route(Method::PATCH, "/v1/rooms/{room}", "room_update"),
    route(Method::DELETE, "/v1/rooms/{room}", "room_delete"),
    route(Method::POST, "/v1/direct-rooms", "direct_open"),
    route(Method::GET, "/v1/rooms/{room}/members", "members"),
    route(Method::PUT, "/v1/rooms/{room}/members/{user}", "member_set"),
    route(Method::DELETE, "/v1/rooms/{room}/members/{user}", "member_remove"),
    creating("/v1/rooms/{room}/messages", "publish"),
    route(Method::GET, "/v1/rooms/{room}/messages", "history"),
    route(Method::PATCH, "/v1/rooms/{room}/messages/{seq}", "edit"),
    route(Method::DELETE, "/v1/rooms/{room}/messages/{seq}", "erase"),
    reaction(Method::PUT, "false"),
    reaction(Method::DELETE, "true"),
    route(Method::GET, "/v1/rooms/{room}/presence", "presence"),
    route(Method::PUT, "/v1/rooms/{room}/read-marker", "read"),
    route(Method::GET, "/v1/rooms/{room}/receipt", "receipt"),
    route(Method::GET, "/v1/inbox", "rooms"),
    route(Method::GET, "/v1/changes", "changes"),
    route(Method::GET, "/v1/me", "whoami"),
    route(Method::POST, "/v1/revocations", "revoke"),
    route(Method::PATCH, "/v1/inbox/{room}", "inbox_set"),
    creating("/v1/rooms/{room}/messages/{seq}/reports", "report"),
    route(Method::GET, "/v1/blocks", "blocks"),
    route(Method::PUT, "/v1/blocks/{user}", "block"),
    route(Method::DELETE, "/v1/blocks/{user}", "unblock"),
    route(Method::POST, "/v1/user-lookups", "users"),
    route(Method::PATCH, "/v1/users/{user}", "user_set"),
    route(Method::DELETE, "/v1/users/{user}", "user_delete"),
    route(Method::GET, "/v1/users/{user}/deletion", "user_deletion"),
    route(Method::GET, "/v1/users/{user}/export", "user_export"),
    route(Method::GET, "/v1/rooms/{room}/peers/{to}/export", "export"),
    route(Method::POST, "/v1/rooms/{room}/imports", "import"),
    route(Method::PUT, "/v1/rooms/{room}/peers/{to}/position", "confirm"),
    creating("/v1/rooms/{room}/handshakes", "handshake"),
    route(Method::PATCH, "/v1/devices/{device}", "device_set"),
    route(Method::DELETE, "/v1/users/{user}/devices/{device}", "device_remove"),
    route(Method::POST, "/v1/users/{user}/devices/{device}/claims", "key_package_claim"),
    route(Method::POST, "/v1/device-lookups", "devices"),
    creating("/v1/rooms/{room}/attachments", "upload"),
    route(Method::GET, "/v1/rooms/{room}/attachments/{attachment}", "download"),
    route(Method::DELETE, "/v1/rooms/{room}/uploads/{attachment}", "upload_cancel"),
    creating("/v1/rooms/{room}/attachment-copies", "forward"),
    route(Method::DELETE, "/v1/rooms/{room}/messages/{seq}/attachments/{attachment}", "attachment_remove"),
    route(Method::GET, "/v1/rooms/{room}/messages/{seq}/reactions", "reactions"),
];

impl Route {
    pub(super) fn method(&self) -> &'static schema::Method {
        schema::method(self.command)
    }
}
