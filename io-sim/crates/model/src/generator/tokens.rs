//! Logins, and the tokens of `refresh`.

use serde_json::{Map, Value};

use super::{Context, Generator, USERS};
use crate::Setup;
use crate::call::{Login, Token};

const DAY_MS: u64 = 86_400_000;

impl Generator {
    /// Clients 0 to 2 are users, 3 is a backend, and 4 is a backend that has connected as a user.
    pub(crate) fn login(&mut self, client: usize, setup: &Setup, issued: u64) -> Login {
        let subject = self.name(if client < 3 { USERS[client] } else { "backend" });
        let cap = (client == 2 || self.percent(10)).then(|| self.cap());
        let margin = if setup.skew.is_some() { 0 } else { 10 * DAY_MS };
        let (issued, expires) = (issued - margin, issued + margin + DAY_MS / 2);
        let token = Token {
            subject,
            is_server: client >= 3,
            is_relay: client >= 3 && self.percent(80),
            cap,
            issued,
            expires,
        };
        Login { token, acting: (client == 4).then(|| self.name(USERS[3])) }
    }

    fn cap(&mut self) -> Map<String, Value> {
        let patterns = ["*".into(), "api.*".into(), "@*".into(), self.name("api.a"), self.name("api.b")];
        let grant = |pattern| {
            let rights: Vec<_> =
                ["read", "write", "manage"].into_iter().filter(|_| self.percent(40)).collect();
            (pattern, rights.into())
        };
        patterns.into_iter().map(grant).collect()
    }

    pub(super) fn new_token(&mut self, context: Context<'_>) -> Token {
        let client = if self.percent(10) { (context.client + 2) % USERS.len() } else { context.client };
        let token = self.login(client, context.setup, context.now).token;
        let issued = token.issued.max(context.state().revoked.values().max().map_or(0, |before| before + 1));
        let expired = context.login.token.issued - DAY_MS;
        if self.percent(20) {
            Token { issued: expired - 1_000, expires: expired, ..token }
        } else {
            Token { issued, ..token }
        }
    }
}
