//! A greedy user and a greedy tenant, and the modest users who come after them.
//!
//! Such a run has fair shares from its start. One client plays all parts, once the faults have ended and while the
//! reference model is at work.

use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::chat::Chat;
use tigerchat_core::edge::{Edge, TokenEntry};
use tigerchat_core::types::{Instant, TenantId};
use tigerchat_core::vsr::lifecycle::growth::MemoryClaims;
use tigerchat_core::vsr::replica::Replica;
use tigerchat_core::wire::entry::Digest;
use tigerchat_core::wire::rooms::Quotas;

use crate::faults::Drawn;
use crate::observe::history::clients::ClientEvent;
use crate::workload::api::{self, ApiClients};
use crate::workload::tenants;
use crate::workload::users::{Kind, User};
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// The tenant of the greedy user, the greedy tenant, and a quiet one.
pub(crate) const TENANTS: [TenantId; 3] = [TenantId(6), TenantId(7), TenantId(8)];
/// The share of the runs with the reference model.
const WITH_GREED: Ppm = 150_000;
/// Memory for no growth of the rooms, and for one step.
const BUDGETS: [u64; 2] = [0, 30_000];
/// The model's tenants leave rooms for the other workloads, which expect no refusal.
pub(super) const MODEL_PERCENT: u8 = 15;
/// More than any share allows, also after the operator has grown the table of rooms.
const MESSAGES_MAX: u32 = 100;
const ROOMS_MAX: u32 = 200;
const POLL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(3);

/// The tenant, user and method of each part. The user `greedy` repeats theirs until it is refused.
const PARTS: [(TenantId, &str, &str); 6] = [
    (TENANTS[0], "modest", "room_open"),
    (TENANTS[0], "greedy", "publish"),
    (TENANTS[0], "modest", "publish"),
    (TENANTS[1], "greedy", "room_open"),
    (TENANTS[2], "modest", "room_open"),
    (TENANTS[2], "modest", "publish"),
];

#[derive(Debug)]
pub(crate) struct Greed {
    budget: u64,
    /// The percentage of each of the model's users.
    model_quota: u8,
    /// Retention may free bytes as fast as they are taken.
    has_retention: bool,
    part: usize,
    taken: u32,
    sent_at: Instant,
}

impl Greed {
    pub(crate) fn sample(drawn: &Drawn, seed: u64, api: &ApiClients, users: &mut Vec<User>) -> Option<Self> {
        let mut random = Random::new(seed, "greed", 0);
        (drawn.rolling.is_none() && random.chance(WITH_GREED)).then(|| {
            users.push(User::new(
                u32::try_from(users.len()).expect("few users"),
                "greedy".into(),
                Kind::Greedy,
            ));

            Self {
                budget: *random.pick(&BUDGETS),
                model_quota: api.quota,
                has_retention: drawn.shape.room_messages > 0
                    || drawn.shape.room_age_s > 0
                    || drawn.keeping.is_some(),
                part: 0,
                taken: 0,
                sent_at: Instant(0),
            }
        })
    }

    pub(crate) fn apply(&self, edge: &mut Edge) {
        let small = Quotas { tenant_percent: 1, user_percent: 3 };
        let share = |tenant| (tenant, if tenant == TENANTS[0] { small } else { Quotas::default() });
        edge.set_fair_shares(&Vec::from_iter((1..=TENANTS[2].0).map(TenantId).map(share)));
        edge.set_quotas(
            api::TENANTS
                .map(|it| (it, Quotas { tenant_percent: MODEL_PERCENT, user_percent: self.model_quota })),
        );
        let tokens = PARTS.map(|(tenant, user, _)| TokenEntry {
            tenant,
            user: user.into(),
            digest: Digest::of(tenants::token(tenant, user).as_bytes()).0,
        });
        edge.set_tokens([&edge.config().tokens[..], &tokens].concat());
    }

    pub(crate) fn allow_growth(&self, replica: &mut Replica<Chat>) {
        replica.grow_within(self.budget, MemoryClaims::default(), 0);
    }

    pub(crate) fn is_done(&self) -> bool {
        self.part == PARTS.len()
    }
}

impl World<'_> {
    fn greed(&mut self) -> &mut Greed {
        self.users.greed.as_mut().expect("the run has greedy clients")
    }

    pub(crate) fn wake_greedy(&mut self, user: usize) {
        if self.users.greed.as_ref().is_none_or(Greed::is_done) {
            return;
        }
        let now = self.now;
        self.schedule(now.after(POLL), Event::User(user));
        if !self.healed || !self.users.have_their_rooms() {
            return;
        }
        if self.users.users[user].attachment.is_none() {
            if !self.running_edges().all(Edge::has_all_features) {
                // An earlier release has no fair shares, and a replica that stays down prevents the upgrade.
                if self.users.api.as_ref().is_some_and(ApiClients::are_done) {
                    self.greed().part = PARTS.len();
                }
                return;
            }
            self.greed().sent_at = now;
            self.connect_to_any_edge(user);
        } else if now.since(self.greed().sent_at) > TIMEOUT {
            self.disconnect(user);
        }
    }

    pub(crate) fn on_greedy_open(&mut self, user: usize) {
        let (tenant, name, _) = PARTS[self.greed().part];
        self.send_greedy(user, "connect", &json!({"token": tenants::token(tenant, name)}));
    }

    pub(crate) fn on_greedy_frame(&mut self, user: usize, payload: &[u8]) {
        let frame: Value = serde_json::from_slice(payload).expect("edges send JSON");
        let (tenant, name, method) = PARTS[self.greed().part];
        if frame["id"] != 1 {
            return;
        }
        if frame["error"]["temporary"] == true {
            return self.disconnect(user);
        }
        if frame.get("connect").is_none() {
            let (refusal, is_greedy) = (frame["error"]["name"].as_str().map(str::to_owned), name == "greedy");
            let greed = self.greed();
            greed.taken += 1;
            let most = if method == "publish" { MESSAGES_MAX } else { ROOMS_MAX };
            if refusal.is_some() || !is_greedy || greed.taken == most {
                (greed.part, greed.taken) = (greed.part + 1, 0);
                if !(is_greedy && method == "publish" && greed.has_retention) {
                    self.observe_client(ClientEvent::ShareUsed { tenant, is_greedy, method, refusal });
                }
                return self.disconnect(user);
            }
        }
        let members = match method {
            // A key with a time would be refused where the clocks are far apart.
            "publish" => {
                json!({"room": "own0", "body": "x".repeat(800), "idempotency_key": self.now.0.to_string()})
            }
            _ => json!({"room": format!("own{}", self.greed().taken)}),
        };
        self.send_greedy(user, method, &members);
    }

    fn send_greedy(&mut self, user: usize, method: &str, members: &Value) {
        self.greed().sent_at = self.now;
        let connection =
            self.users.users[user].attachment.as_ref().expect("it has just had input").connection;
        self.send_input(connection, json!({"id": 1, method: members}).to_string().into_bytes());
    }
}
