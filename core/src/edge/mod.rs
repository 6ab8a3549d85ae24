//! The edge: a gateway between clients and the shards that holds only soft state.
//!
//! Invariant: a client receives only committed messages, each once and in room order (H51 to H55). A
//! subscription is a cursor. A live event is delivered if it is the cursor's next one; otherwise the cursor
//! reads from history until it reaches the live stream.
//!
//! A module uses only those below it, and only `router` and `compat` know [`Edge`].
//!
//! | module | job |
//! |---|---|
//! | `compat` | public items from before an edge had many shards |
//! | `router` | [`Edge`], which routes events between the components |
//! | `methods` | the commands that read or change a shard, by feature |
//! | `changes` | the commands of the change stream, which read all shards and wait |
//! | `comparison` | the repair of blocks and deletions after a fork |
//! | `deletions` | the work of deleting users, which any edge can take over |
//! | `sweeps` | the removal of attachments that are no longer served |
//! | `shards` | the open shards, each with its part of the components below |
//! | `webhooks` | delivery of entries to a tenant's backend |
//! | `fanout` | subscriptions, presence, inbox pushes, read markers and signals |
//! | `upstream` | one shard's session, feed and reads |
//! | `connections` | output buffering, admission, rates, liveness and drain |
//! | `cursors` | a connection's positions in its rooms |
//! | `auth` | tokens, rights, revocation, and the gate for all commands |
//! | `env` | time, settings, buffers, routing and effects, which every component is given |
//! | `codec` | JSON, Protobuf and lines: the only code that knows an encoding |
//! | `api` | the method table, commands, replies, pushes and refusals |
//! | `config` | settings, limits and timeouts |

mod api;
mod auth;
mod changes;
mod codec;
mod comparison;
mod compat;
mod config;
mod connections;
mod cursors;
mod deletions;
mod env;
mod fanout;
mod methods;
mod router;
mod shards;
mod sweeps;
mod upstream;
mod webhooks;

pub use self::auth::{
    Cap, ClaimCondition, Claims, InvalidCap, SIGNED_TOKEN_MAX, TOKEN_LIFETIME_MAX, TokenError, TokenKeyId,
    TokenRules, TokenVerifier,
};
pub use self::codec::{Encoding, Record};
pub use self::compat::loads;
pub use self::config::{
    AttachmentLimits, AttachmentStore, Attachments, EdgeConfig, EdgeLimits, EdgeTimeouts, GlobalPolicy,
    InvalidRegions, Regions, SignedUrl, TokenEntry, UrlValidity,
};
pub use self::connections::{ConnectionInfo, ConnectionMap, Rate, RateLimits};
#[doc(hidden)]
pub use self::env::TracedSlice;
pub use self::env::{EdgeStats, EdgeTimer};
pub use self::fanout::{Bus, PRESENCE_COUNTS_ABOVE, SIGNALS_PER_SECOND};
pub(crate) use self::methods::without_file;
pub use self::router::Edge;
pub use self::sweeps::Removal;
#[doc(hidden)]
pub use self::sweeps::{LookedUp, Lookup, StoreMatch, StoreReport};
#[doc(hidden)]
pub use self::upstream::AdmissionEvent;
pub use self::webhooks::{Delivery, DeliveryOutcome, WEBHOOK_EVENTS, Webhook, WebhookStatus};
