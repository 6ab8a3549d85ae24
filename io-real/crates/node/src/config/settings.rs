//! The table of settings. Parsing, environment variables, reloads and the reference page all derive from it.

use std::fmt;
use std::net::IpAddr;
use std::sync::LazyLock;
use std::time::Duration;

use ipnet::IpNet;
use tigerchat_gateway::http::origin::Pattern;
use tigerchat_runtime::input::parse::parse_cluster;
use tigerchat_runtime::net::endpoint::Endpoint;
use tigerchat_runtime::net::objects::{self, Bucket, Location};

use self::Unset::{Derived, Required, Value};
use super::agreement::Agreement::{self, Content, Edges, Nodes, Own, Presence, Replicas};
use super::timeouts::TIMEOUTS;
use crate::retention::{Age, Count};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    /// `section.name`.
    pub key: &'static str,
    pub agreement: Agreement,
    pub kind: Kind,
    pub default: Unset,
    #[cfg_attr(not(test), expect(dead_code, reason = "for the reference page, which a test generates"))]
    pub help: &'static str,
}

/// What applies when a setting is not given.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unset {
    Required,
    Value(&'static str),
    /// It follows from other settings, as described.
    #[cfg_attr(not(test), expect(dead_code, reason = "for the reference page, which a test generates"))]
    Derived(&'static str),
}

/// The values that a setting takes.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Choice(&'static [&'static str]),
    Integer(u32, u32),
    Duration(Duration, Duration),
    Path,
    Endpoint,
    ClusterId,
    NodeName,
    Word,
    Count,
    Age,
    Origins,
    Networks,
    PathPrefix,
    Region,
    Regions,
    RoomPrefix,
    Url,
    Location,
    /// The dotted names of settings or tables.
    Names,
}

/// The most shards that a cluster starts with.
pub const SHARDS_MAX: u32 = 256;
/// The most edges of one shard.
pub(crate) const EDGES_MAX: u16 = tigerchat_core::vsr::edges::limit::EDGES_MAX;

const BOOLEAN: Kind = Kind::Choice(&["true", "false"]);
const UNITS_KIB: Kind = Kind::Choice(&["64", "128", "256", "512"]);
const TABLE_MAX: u32 = 1 << 24;
const BY_SIZE: Unset = Derived("by `shard.size`");
const RATE: Kind = Kind::Integer(0, 100_000_000);
const BURST: Kind = Kind::Integer(1, 1_000_000_000);
const TEN_SECONDS: Unset = Derived("10 seconds of the rate");
const LOG_LEVELS: &[&str] = &["error", "warn", "info", "debug", "trace"];

const fn setting(
    key: &'static str,
    agreement: Agreement,
    kind: Kind,
    default: Unset,
    help: &'static str,
) -> Setting {
    Setting { key, agreement, kind, default, help }
}

#[rustfmt::skip]
const GENERAL: &[Setting] = &[
    setting("cluster.id", Own, Kind::ClusterId, Required, "The same on every node."),
    setting("cluster.shards", Own, Kind::Integer(1, SHARDS_MAX), Derived("one shard and no directory"), "The number of [shards](../operating/shards.md) that a new cluster creates at its first start. Later, use `tigerctl shard add`."),
    setting("cluster.bootstrap", Own, BOOLEAN, Value("true"), "Whether a node without data may begin the cluster. If its configuration is read-only, [set it to false](../operating/recovery.md#prevent-a-second-beginning) after the first start."),
    setting("node.name", Own, Kind::NodeName, Required, "Which entry of `[nodes]` this node is."),
    setting("node.key_file", Own, Kind::Path, Value("node.key"), "The node's private key, as `tigerchat key make-signing` writes it."),
    setting("node.loops", Own, Kind::Integer(1, 256), Derived("the number of cores"), "Event loops that share the node's replicas. The first also runs the links."),
    setting("node.may_differ", Own, Kind::Names, Derived("none"), "What this node leaves out of the [comparison with other nodes](../operating/configuration-checks.md#settings-that-differ)."),
    setting("node.refuse_unsafe", Own, BOOLEAN, Value("false"), "Refuse [settings that expose users' data](../operating/configuration-checks.md#unsafe-settings). For an operator, `node rotate-key` also waits for the standby region. `init` writes `true`."),
    setting("node.max_downtime", Own, Kind::Age, Value("forever"), "After a longer stop, which may be [a wrong clock](../operating/clocks.md#after-a-long-stop), the node starts only if the cluster runs. `init` writes `30d`."),
    setting("listen.peers", Own, Kind::Endpoint, Derived("the node's `address`"), "Where the node accepts peer links and operator commands. Set it if peers reach the node through NAT or a proxy."),
    setting("listen.clients", Own, Kind::Endpoint, Derived("the node's host, port 7878"), "Where the edge accepts WebSocket and HTTP clients."),
    setting("listen.admin", Own, Kind::Endpoint, Derived("the node's host, port 7880"), "Where `/livez`, `/readyz` and `/metrics` are served."),
    setting("listen.line", Own, Kind::Endpoint, Derived("off"), "Where the edge accepts line-protocol clients, without TLS."),
    setting("listen.line_tls", Own, Kind::Endpoint, Derived("off"), "The same with TLS."),
    setting("peers.security", Nodes, Kind::Choice(&["signed", "tls", "plain"]), Value("signed"), "`signed` is mutual TLS with signed frames. `tls` omits the signatures if the peer does too. `plain` has neither and is limited to loopback."),
    setting("storage.data_file", Own, Kind::Path, Derived("`data/replica-ID.tigerchat`"), "The replica's data file. It is formatted on the first start."),
    setting("storage.master_key_file", Own, Kind::Path, Value("master.key"), "The key that encrypts the data file, as `tigerchat key make` writes it."),
    setting("storage.encrypt", Replicas, BOOLEAN, Value("true"), "Whether a new data file is encrypted."),
    setting("storage.io", Own, Kind::Choice(&["auto", "direct", "buffered"]), Value("auto"), "Whether the data file bypasses the page cache. `auto` does where the file system allows it."),
    setting("storage.hold_release", Replicas, BOOLEAN, Value("false"), "Keep the shard at its current release during a rolling upgrade."),
    setting("storage.memory_mib", Replicas, Kind::Integer(1, 1 << 30), Derived("80 % of the machine's or container's memory"), "The memory that the node's replicas may need together. The directory places no more on it, and tables grow only within it."),
    setting("storage.cache_mib", Own, Kind::Integer(0, 1 << 30), Derived("up to a quarter of `memory_mib`"), "The memory for the [block cache](../operating/sizing.md#the-block-cache) that the node's replicas share. It takes only what their tables leave of `memory_mib`."),
    setting("storage.backup_folder", Own, Kind::Path, Derived("`backups` in the data file's folder"), "Where `tigerctl backup` writes."),
    setting("audit.folder", Own, Kind::Path, Derived("`audit` in the data file's folder"), "The folder of the [audit log](../operating/audit.md). On an edge-only node the default is `data/audit`."),
    setting("audit.file_kib", Own, Kind::Integer(1, 1 << 22), Value("65536"), "The size at which the log continues in a new file."),
    setting("audit.commit_head_every", Own, Kind::Duration(Duration::from_secs(1), Duration::from_secs(86_400)), Value("1m"), "How often a replica records its newest committed op and that op's digest."),
    setting("shard.replicas", Replicas, Kind::Integer(1, 7), Value("3"), "How many replicas the shard began with. A replica with this id or a higher one is formatted to join later."),
    setting("shard.replication_quorum", Replicas, Kind::Integer(1, 7), Derived("a majority"), "Replicas that must store a message before it is acknowledged. The quorum for view changes follows from it."),
    setting("shard.size", Replicas, Kind::Choice(&["standard", "dev"]), Value("standard"), "The preset for the sizes below. A `standard` data file starts at 1 GiB, a `dev` one at 16 MiB."),
    setting("shard.rooms", Replicas, Kind::Integer(1, TABLE_MAX), BY_SIZE, "Initial capacity for rooms. It [grows](../operating/sizing.md#raise-a-size)."),
    setting("shard.threads", Replicas, Kind::Integer(0, TABLE_MAX), BY_SIZE, "The limit on threads before shard release 3. Later releases have none."),
    setting("shard.keys", Replicas, Kind::Integer(1, TABLE_MAX), BY_SIZE, "How many idempotency keys are remembered."),
    setting("shard.present", Replicas, Kind::Integer(1, TABLE_MAX), BY_SIZE, "Initial capacity for present users, counted per room and edge. It grows too."),
    setting("shard.edges", Replicas, Kind::Integer(1, EDGES_MAX as u32), Value("64"), "Maximum number of edges and operator commands that use the shard at once. More than 256 need `block_kib` of 128 or more. `capacity --edges` raises it later."),
    setting("shard.log_entries", Replicas, Kind::Integer(16, 1 << 20), BY_SIZE, "Slots of the write-ahead log, an even number."),
    setting("shard.entry_kib", Replicas, UNITS_KIB, BY_SIZE, "The largest log entry."),
    setting("shard.block_kib", Replicas, UNITS_KIB, BY_SIZE, "The size of a storage block, at most `entry_kib`."),
    setting("shard.file_max_gib", Replicas, Kind::Integer(1, 1 << 17), BY_SIZE, "How far history and tables may grow."),
    setting("shard.retain_messages", Replicas, Kind::Count, Value("forever"), "Messages kept per room, unless `tigerchat retention set` overrides it."),
    setting("shard.retain_age", Replicas, Kind::Age, Value("forever"), "How long messages are kept, unless `tigerchat retention set` overrides it."),
    setting("edge.tokens_file", Content, Kind::Path, Value("tokens"), "Lines of `USER SHA256`, as `tigerchat token` prints them."),
    setting("edge.close_removed_tokens", Edges, BOOLEAN, Value("false"), "A reload that removes a static token closes its user's connections, unless links are `plain`. `init` writes `true`."),
    setting("edge.max_connections", Own, Kind::Integer(1, 1_000_000), Derived("by the limits on memory and open files, at most 100000"), "Client connections. The limit on open files may lower it. Buffer pools are sized for its value at startup."),
    setting("edge.max_frame_bytes", Edges, Kind::Integer(1024, 1 << 20), Value("65536"), "The largest client frame or line."),
    setting("edge.max_body_bytes", Edges, Kind::Integer(1, 16_384), Value("16384"), "The largest message body."),
    setting("edge.max_in_flight", Own, Kind::Integer(1, 65_536), Value("1024"), "Unanswered commands per connection."),
    setting("edge.max_queries", Own, Kind::Integer(1, 256), Value("16"), "Unanswered history and presence queries per connection."),
    setting("edge.max_subscriptions", Edges, Kind::Integer(1, 10_000), Value("200"), "Subscriptions per connection."),
    setting("edge.send_queue_bytes", Own, Kind::Integer(65_536, 16 << 20), Value("262144"), "Unsent bytes after which a subscriber is served from history. At 16 times as many it is disconnected."),
    setting("edge.ping_interval", Own, Kind::Duration(Duration::from_secs(1), Duration::from_secs(3_600)), Value("25s"), "A WebSocket client that is silent for this long is pinged. It is closed after twice as long plus 5 s."),
    setting("edge.presence_counts_above", Edges, Kind::Integer(0, TABLE_MAX), Value("1000"), "The number of present users above which subscribers that ask for it get counts in place of names."),
    setting("edge.immutable_rooms", Edges, Kind::Choice(&["server", "owner"]), Value("owner"), "Who may make a room immutable, after which nobody can erase its messages. `init` writes `server`: only a server token."),
    setting("edge.device_removal", Edges, Kind::Choice(&["all_rooms", "any_room"]), Value("any_room"), "Where a token needs the right `write` to remove one of its user's devices. `init` writes `all_rooms`."),
    setting("edge.global_rooms", Edges, Kind::Choice(&["server", "user"]), Value("user"), "Who may create a global room. `init` writes `server`: only a server token."),
    setting("edge.global_prefix", Edges, Kind::RoomPrefix, Derived("none"), "The names that are [reserved for global rooms](../clients/global-rooms.md#create-a-room). `init` writes `global:`."),
    setting("edge.joins_per_minute", Edges, Kind::Integer(0, 1_000_000), Value("0"), "How often a user may join or leave one room, or 0 for no limit. Each adds an entry. `init` writes 6."),
    setting("edge.handshakes_per_minute", Edges, Kind::Integer(0, 1_000_000), Value("120"), "A user's handshakes in one encrypted room, or 0 for no limit."),
    setting("edge.claims_per_minute", Edges, Kind::Integer(0, 1_000_000), Value("1200"), "A user's claims of key packages, or 0 for no limit."),
    setting("edge.fair_shares", Edges, BOOLEAN, Value("false"), "Give tenants and users [shares](../operating/tenants.md#quotas) of connections, presence and stored bytes, and make each tenant sure of some. `init` writes `true`."),
    setting("edge.upload_shares", Edges, BOOLEAN, Value("false"), "Limit each user's attachments over all shards, and their [unused uploads](../operating/attachments.md#limits). `init` writes `true`."),
    setting("edge.webhooks", Edges, Kind::Choice(&["send", "hold"]), Value("send"), "Whether the edge sends its webhooks. In [a restored cluster](../operating/backup.md#webhooks-after-a-restore) with `node.refuse_unsafe`, the default is `hold`."),
    setting("edge.shutdown_over", Own, Kind::Duration(Duration::ZERO, Duration::from_secs(3_600)), Value("10s"), "The time over which a stopping edge disconnects its clients, at 1,000 a second or faster."),
    setting("edge.wait_for_keys", Own, Kind::Duration(Duration::ZERO, Duration::from_secs(86_400)), Value("3s"), "How long a starting edge is not ready while it lacks the keys of a `jwks_url`."),
    setting("edge.loops", Own, Kind::Integer(1, 64), Derived("half of the cores, from 1 to 8"), "Event loops for clients. With 1, the edge shares the loop of the links and the first replica. With more, it has a thread of its own, and the others share the sockets, with their TLS and framing."),
    setting("tls.certificate_file", Own, Kind::Path, Derived("no TLS"), "The certificate chain for clients, in PEM, leaf first. Changed files apply by themselves."),
    setting("tls.key_file", Own, Kind::Path, Derived("the certificate file"), "Its private key, in PEM, unencrypted."),
    setting("tls.plaintext", Own, Kind::Choice(&["local", "always", "never"]), Value("local"), "Who may use `listen.clients` without TLS when there is a certificate. `local` is loopback and trusted proxies."),
    setting("http.origins", Edges, Kind::Origins, Value("*"), "The origins whose pages may connect, by WebSocket or CORS. `*` may also stand for subdomains or the port."),
    setting("http.trusted_proxies", Own, Kind::Networks, Derived("none"), "Proxies whose `X-Forwarded-For` header is believed."),
    setting("http.proxy_protocol_from", Own, Kind::Networks, Derived("none"), "TCP load balancers whose connections to any client port must begin with a PROXY header."),
    setting("http.path_prefix", Own, Kind::PathPrefix, Value("/"), "Serve all routes under this path too, for a proxy that does not strip it."),
    setting("http.http3", Own, BOOLEAN, Value("false"), "Also serve HTTP/3, on the UDP port of `listen.clients`. It needs a certificate."),
    setting("http.http3_public_port", Own, Kind::Integer(1, 65_535), Derived("that of `listen.clients`"), "The UDP port that `Alt-Svc` announces, if clients reach the edge through another one."),
    setting("http.keep_alive", Own, Kind::Duration(Duration::from_secs(1), Duration::from_secs(3_600)), Value("75s"), "How long a connection may wait for its next request. Keep it above the idle timeout of a proxy."),
    setting("limits.user_commands_per_second", Edges, RATE, Value("200"), "Commands of one user. In this section, 0 turns a limit off, and each edge counts alone."),
    setting("limits.user_commands_burst", Edges, BURST, TEN_SECONDS, "How many of them may come at once."),
    setting("limits.user_signals_per_second", Edges, RATE, Value("10"), "Signals of one user. They also count as commands."),
    setting("limits.user_signals_burst", Edges, BURST, Derived("2 seconds of the rate"), "How many of them may come at once."),
    setting("limits.tenant_commands_per_second", Edges, RATE, Value("0"), "Commands of one tenant."),
    setting("limits.tenant_commands_burst", Edges, BURST, TEN_SECONDS, "How many of them may come at once."),
    setting("limits.address_commands_per_second", Own, RATE, Value("5000"), "Commands and failed logins from one IPv4 address or IPv6 /64."),
    setting("limits.address_commands_burst", Own, BURST, TEN_SECONDS, "How many of them may come at once."),
    setting("limits.address_connections_per_second", Own, RATE, Value("500"), "New WebSocket and line connections from one address."),
    setting("limits.address_connections_burst", Own, BURST, TEN_SECONDS, "How many of them may come at once."),
    setting("limits.unauthenticated", Own, Kind::Integer(0, 1_000_000), Value("10000"), "WebSocket and line connections that have not logged in yet."),
    setting("limits.address_unauthenticated", Own, Kind::Integer(0, 1_000_000), Value("1000"), "The same from one address."),
    setting("limits.idle_http_connections", Own, Kind::Integer(1, 1_000_000), Value("4096"), "Connections in a handshake or between two requests. A further one displaces the oldest of the address that has most."),
    setting("limits.handshake_timeout", Own, Kind::Duration(Duration::from_millis(100), Duration::from_secs(600)), Value("10s"), "The time for the TLS handshake and the first request head together, and for each request body."),
    setting("global_rooms.region", Edges, Kind::Region, Derived("off"), "This cluster's name in [global rooms](../clients/global-rooms.md), the same on every node. Rooms store it, so keep it."),
    setting("global_rooms.peers", Edges, Kind::Regions, Derived("none"), "The regions that it may share rooms with."),
    setting("redis.address", Edges, Kind::Endpoint, Derived("off"), "A [Redis server](../operating/redis.md) that carries signals between edges."),
    setting("redis.tls", Own, BOOLEAN, Value("false"), "Whether it is reached with TLS."),
    setting("redis.ca_file", Own, Kind::Path, Derived("the system's authorities"), "PEM certificates to trust for it."),
    setting("redis.certificate_file", Own, Kind::Path, Derived("none"), "The edge's client certificate, in PEM."),
    setting("redis.key_file", Own, Kind::Path, Derived("the certificate file"), "Its private key."),
    setting("redis.user", Own, Kind::Word, Value("default"), "The ACL user."),
    setting("redis.password_file", Own, Kind::Path, Derived("no password"), "A file with the password, readable by its owner only."),
    setting("redis.prefix", Edges, Kind::Word, Value("tigerchat"), "The start of all channel and key names."),
    setting("redis.events", Edges, BOOLEAN, Value("false"), "Also publish the committed events of all rooms, private ones included."),
    setting("attachments.location", Edges, Kind::Location, Derived("off"), "Where [attachments](../operating/attachments.md) are stored. The cluster records it, and a reload can only set or remove it."),
    setting("attachments.endpoint", Edges, Kind::Url, Derived("none"), "The store's URL. Put `{bucket}` into its host if the store wants the bucket there, and not in the path."),
    setting("attachments.public_endpoint", Own, Kind::Url, Derived("`endpoint`"), "The same, as clients reach it."),
    setting("attachments.region", Own, Kind::Word, Value(Bucket::REGION), "The store's region."),
    setting("attachments.credentials_file", Own, Kind::Path, Derived("[variables or a role](../operating/store-credentials.md)"), "A file with `aws_access_key_id` and `aws_secret_access_key`, readable by its owner only."),
    setting("attachments.ca_file", Own, Kind::Path, Derived("the system's authorities"), "PEM certificates to trust for the store."),
    setting("attachments.allow_http", Own, BOOLEAN, Value("false"), "Allows an http URL that is not on loopback, so that the network can read files."),
    setting("attachments.url_lifetime", Edges, Kind::Duration(Duration::from_secs(1), Duration::from_secs(3_600)), Value("5m"), "The time in which a client must begin to use a signed URL."),
    setting("attachments.stream_lifetime", Edges, Kind::Duration(Duration::from_secs(1), Duration::from_secs(7 * 86_400)), Value("6h"), "The longest lifetime that a client may request for a download's URL, as for a player."),
    setting("attachments.keep_unused", Edges, Kind::Duration(Duration::from_secs(2), Duration::from_secs(30 * 86_400)), Value("1d"), "How long an upload waits for a message to name it. It must outlast the slowest transfer, and twice `url_lifetime`."),
    setting("attachments.keep_deleted", Edges, Kind::Duration(Duration::ZERO, Duration::from_secs(365 * 86_400)), Value("0s"), "How long the files of deleted rooms and expired messages stay, so that a backup can bring them back. An erasure never waits."),
    setting("attachments.keep_versions", Edges, BOOLEAN, Value("false"), "Leaves the old versions of removed files to the rules of a versioned bucket."),
    setting("attachments.sweep_every", Own, Kind::Duration(Duration::from_millis(100), Duration::from_secs(3_600)), Value("30s"), "How often the edge looks for objects to remove."),
    setting("search.url", Presence, Kind::Url, Derived("off"), "The [search service](../operating/search.md), to which the edge passes `POST /v1/search`."),
    setting("search.ca_file", Own, Kind::Path, Derived("the system's authorities"), "PEM certificates to trust for it."),
    setting("search.allow_http", Own, BOOLEAN, Value("false"), "Allows an http URL that is not on loopback, so that the network can read tokens and messages."),
    setting("log.level", Own, Kind::Choice(LOG_LEVELS), Value("info"), "The least severe level that is logged."),
    setting("log.format", Own, Kind::Choice(&["text", "json"]), Value("text"), "Lines of text, or one JSON object per line."),
    setting("timeouts.preset", Nodes, Kind::Choice(&["lan", "wan"]), Value("lan"), "The defaults of all [timeouts](timeouts.md). `wan` is for round trips of up to 150 ms."),
];

/// Every setting outside `[nodes]`.
pub(crate) static SETTINGS: LazyLock<Vec<Setting>> = LazyLock::new(|| {
    let timeouts = TIMEOUTS.iter().map(|timeout| {
        setting(
            timeout.key,
            Nodes,
            Kind::Duration(timeout.least, timeout.most),
            Derived("by the preset"),
            timeout.help,
        )
    });
    GENERAL.iter().copied().chain(timeouts).collect()
});

pub(crate) fn find(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.key == key)
}

impl Setting {
    /// The environment variable that overrides it.
    pub(crate) fn variable(&self) -> String {
        format!("TIGERCHAT_{}", self.key.replace('.', "_").to_uppercase())
    }

    /// Whether SIGHUP applies a change.
    pub(crate) fn reloads(&self) -> bool {
        let is_of_edge = ["edge.", "tls.", "http.", "limits.", "global_rooms.", "attachments.", "search."]
            .iter()
            .any(|section| self.key.starts_with(section));
        (is_of_edge && !matches!(self.key, "edge.loops" | "http.http3"))
            || matches!(self.key, "node.key_file" | "node.may_differ" | "node.refuse_unsafe" | "log.level")
    }
}

impl Kind {
    pub(crate) fn accepts(self, text: &str) -> bool {
        match self {
            Self::Choice(choices) => choices.contains(&text),
            Self::Integer(least, most) => text.parse().is_ok_and(|number| (least..=most).contains(&number)),
            Self::Duration(least, most) => {
                humantime::parse_duration(text).is_ok_and(|duration| (least..=most).contains(&duration))
            }
            Self::Path => !text.is_empty() && !text.chars().any(char::is_control),
            Self::Endpoint => text.parse::<Endpoint>().is_ok(),
            Self::Url => text.parse::<objects::Endpoint>().is_ok(),
            Self::Location => text.parse::<Location>().is_ok(),
            Self::ClusterId => parse_cluster(text).is_ok(),
            Self::Word => {
                (1..=255).contains(&text.len())
                    && !text.chars().any(|it| it.is_whitespace() || it.is_control())
            }
            Self::Names => items(text).all(is_setting_or_table),
            Self::RoomPrefix => tigerchat_core::chat::is_room_name(text),
            Self::NodeName => is_node_name(text),
            Self::Count => text != "default" && text.parse::<Count>().is_ok(),
            Self::Age => text != "default" && text.parse::<Age>().is_ok(),
            Self::Origins => items(text).all(|item| item.parse::<Pattern>().is_ok()),
            Self::Networks => items(text).all(|item| parse_network(item).is_some()),
            // `Config::read_regions` checks them together.
            Self::Region | Self::Regions => true,
            Self::PathPrefix => {
                text.starts_with('/')
                    && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "/-._~".contains(letter))
            }
        }
    }

    /// Whether the file may give it as an array.
    pub(crate) fn is_list(self) -> bool {
        matches!(self, Self::Origins | Self::Networks | Self::Regions | Self::Names)
    }
}

/// The items of a list, which a variable or a flag separates by commas or spaces.
pub fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', ' ', '\t']).filter(|item| !item.is_empty())
}

fn is_setting_or_table(name: &str) -> bool {
    let is_named_table = matches!(name.split('.').next(), Some("nodes" | "tenants"));
    let is_section = SETTINGS.iter().any(|setting| setting.key.split('.').next() == Some(name));
    (is_named_table && name.split('.').all(is_node_name)) || is_section || find(name).is_some()
}

/// A network in CIDR notation, or one address.
pub fn parse_network(text: &str) -> Option<IpNet> {
    text.parse().or_else(|_| text.parse::<IpAddr>().map(|address| address.to_canonical().into())).ok()
}

/// Node names are folder names and bare TOML keys, also on file systems that ignore case.
pub fn is_node_name(text: &str) -> bool {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    (1..=63).contains(&text.len()) && text.bytes().all(is_allowed) && !text.starts_with('-')
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Choice(choices) => {
                let (last, others) = choices.split_last().expect("there are choices");
                write!(f, "{} or {last}", others.join(", "))
            }
            Self::Integer(least, most) => write!(f, "{least} to {most}"),
            Self::Duration(least, most) => write!(f, "{} to {}", show_duration(*least), show_duration(*most)),
            Self::Path => f.write_str("a path"),
            Self::Endpoint => f.write_str("HOST:PORT"),
            Self::Url => f.write_str(objects::Endpoint::FORM),
            Self::Location => f.write_str(Location::FORM),
            Self::ClusterId => f.write_str("32 hexadecimal digits"),
            Self::Word => f.write_str("1 to 255 bytes without spaces"),
            Self::NodeName => f.write_str("1 to 63 of a-z, 0-9, - and _"),
            Self::Count => f.write_str("a number above 0, or forever"),
            Self::Age => f.write_str("an age such as 90d, or forever"),
            Self::Origins => f.write_str("a list of origins such as `https://app.example.com`, or `*`"),
            Self::Networks => f.write_str("a list of addresses or networks such as `10.0.0.0/8`"),
            Self::Region => f.write_str("1 to 30 of a-z, 0-9 and -"),
            Self::RoomPrefix => f.write_str("the start of a room's name"),
            Self::Regions => f.write_str("a list of regions"),
            Self::Names => {
                f.write_str("a list of settings or tables, such as `http.origins` or `tenants.acme`")
            }
            Self::PathPrefix => f.write_str("a path such as `/chat`"),
        }
    }
}

/// A duration in the largest unit that divides it, as a setting would give it.
pub fn show_duration(duration: Duration) -> String {
    let units = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)];
    let millis = duration.as_millis();
    let (unit, size) =
        units.into_iter().find(|(_, size)| millis > 0 && millis.is_multiple_of(*size)).unwrap_or(("ms", 1));
    format!("{}{unit}", millis / size)
}
