//! The clients' tokens, and the `connect` with which each connection begins.

use serde_json::{Value, json};

use super::{
    BACKOFF, CONNECT_ID, Client, Link, MILLISECOND, PREMATURE_ID, Release, Step, TERMINAL, Workload,
};
use crate::auditor::Seen;
use crate::call::{Login, Token};
use crate::global::Regions;
use crate::json::{self, Members as _};

impl Workload {
    pub(super) fn token(&self, token: &Token) -> String {
        let (issued, expires) = (token.issued as f64 / 1e3 + 1e-4, token.expires as f64 / 1e3 + 1e-4);
        let claims = json!({"sub": token.subject, "iat": issued, "exp": expires, "server": token.is_server, "relay": token.is_relay, "cap": token.cap});
        (self.sign)(&claims)
    }

    /// A client's new login, which no revocation so far has voided.
    pub(super) fn login(&mut self, index: usize, now: u64) -> Login {
        let revoked = self.auditor.shards.latest().revoked.values().max().map_or(0, |before| before + 1);
        self.generator.login(index, &self.setup, revoked.max(now / MILLISECOND))
    }

    /// A client's present login with new dates.
    fn login_again(&mut self, index: usize, now: u64) -> Login {
        let Token { issued, expires, .. } = self.login(index, now).token;
        let login = self.clients[index].login.clone();
        Login { token: Token { issued, expires, ..login.token }, ..login }
    }

    pub fn opened(&mut self, index: usize, now: u64) {
        if index == TERMINAL {
            return self.continue_visit();
        }
        let token = &self.clients[index].login.token;
        let tries_revoked = self.auditor.shards.latest().is_revoked(&token.subject, token.issued)
            && token.issued > 0
            && self.deletion.is_none()
            && !token.is_short()
            && !self.setup.stateless.contains(&index)
            && self.generator.percent(50);
        // A write is repeated with the rights of its first attempt.
        if self.clients[index].attempt.is_some() {
            self.clients[index].login = self.login_again(index, now);
        } else if !tries_revoked {
            let mut login = self.login(index, now);
            let may_expire =
                self.setup.skew.is_some() && self.setup.calls > 0 && !self.setup.stateless.contains(&index);
            if self.deletion.is_some() {
                login.token.cap = None;
            } else if may_expire && self.generator.percent(10) {
                login.token.expires = login.token.issued + 1 + self.generator.below(Token::SHORT);
            }
            self.clients[index].login = login;
        }
        self.choose_probe_login(index, now);
        let Client { login, floors, cluster, .. } = &self.clients[index];
        let mut connect = json!({"token": self.token(&login.token), "as": login.acting, "cluster": cluster});
        if floors.0.keys().all(|shard| *shard == 1) && self.generator.percent(50) {
            connect["floor"] = floors.of(1).into();
        } else {
            connect["floors"] = floors.to_json();
        }
        if self.setup.focuses && self.generator.percent(1) {
            self.steps.push_back((index, Step::Send(json!({"id": PREMATURE_ID, "rooms": {}}))));
        }
        self.steps.push_back((index, Step::Send(json!({"id": CONNECT_ID, "connect": connect}))));
    }

    pub(super) fn on_login(&mut self, index: usize, session: &Value, now: u64) {
        if !self.is_login_current(index, session) {
            return self.hang_up(index, now, None);
        }

        let is_early = !json::items(&session["features"]).contains(&json!("conditions"))
            || self.pace.release == Release::Earlier;
        if is_early && (!self.has_early_calls() || self.awaits_conditions(index)) {
            self.count_old_server();
            self.hang_up(index, now + BACKOFF, None);
            return;
        }
        let client = &mut self.clients[index];
        client.is_early = is_early;
        self.setup.has_accounts = !is_early && json::items(&session["features"]).contains(&json!("accounts"));
        self.setup.regions = Regions::of_session(session).or(self.setup.regions.take());
        self.setup.subscriptions_max = json::number(&session["limits"]["rooms"]);
        client.body_max = session["limits"].number("body") as usize;
        client.frame_max = session["limits"].number("frame") as usize;
        client.offset = session.number("server_time") as i64 - (now / MILLISECOND) as i64;
        (client.link, client.cluster) = (Link::Ready, session["cluster"].as_str().map(str::to_owned));
        self.seen.push(Seen::Connected(index, client.login.clone()));
    }

    /// Whether a client's call has a key that an edge without the feature `conditions` ignores, while another edge can
    /// honor it. The edges learn of an upgrade at different times.
    fn awaits_conditions(&self, index: usize) -> bool {
        let Some(attempt) = &self.clients[index].attempt else { return false };
        matches!(attempt.call.method, "revoke" | "room_delete")
            && attempt.call.key().is_some()
            && self.pace.release != Release::Earlier
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Setup;
    use crate::call::Call;
    use crate::workload::Attempt;

    fn keeps_login(method: &'static str, features: &[&str]) -> bool {
        let setup = Setup { upgrades: true, ..Setup::default() };
        let mut workload = Workload::new(setup, 0, |_| String::new());
        let call = Call { method, members: json!({"idempotency_key": "k"}), ..Call::default() };
        workload.clients[0].attempt = Some(Attempt { call, sent: Err(0), follows_unknown: true });

        workload.on_login(0, &json!({"features": features}), 0);
        assert!(workload.clients[0].attempt.is_some());
        matches!(workload.clients[0].link, Link::Ready)
    }

    #[test]
    fn a_retry_waits_for_an_edge_that_honors_its_key() {
        for method in ["revoke", "room_delete"] {
            assert!(!keeps_login(method, &[]));
            assert!(keeps_login(method, &["conditions"]));
        }
        assert!(keeps_login("publish", &[]));
    }
}
