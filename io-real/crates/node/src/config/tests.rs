use std::time::Duration;

use tempfile::TempDir;
use tigerchat_core::errors::ErrorCode::{
    ConfigConflict, ConfigKeyMissing, ConfigKeyUnknown, ConfigUnreadable, ConfigValueInvalid,
};

use tigerchat_core::directory::{Change, DirectoryLog, NewShard, NodeEntry, NodeId, NodeState};
use tigerchat_core::edge::{EdgeLimits, TokenEntry};
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_runtime::crypto::signing::Signer;

use super::settings::{Setting, Unset};
use super::timeouts::TIMEOUTS;
use super::*;

fn secret(seed: u8) -> String {
    format!("ed25519-secret {}", format!("{seed:02x}").repeat(32))
}

fn public(seed: u8) -> String {
    Signer::parse(&secret(seed)).unwrap().public().to_string()
}

/// A valid file of 14 lines.
fn base() -> String {
    let node = |name, id| {
        let key = public(id);
        format!(
            "[nodes.{name}]\naddress = \"{name}.example\"\nroles = [\"replica\", \"edge\"]\nreplica = {id}\nkeys = [\"{key}\"]\n"
        )
    };
    format!("[cluster]\nid = \"{:032}\"\n[node]\nname = \"a\"\n{}{}", 7, node("a", 0), node("b", 1))
}

fn overrides(variables: &[(&str, &str)], flags: &[(&str, &str)]) -> Overrides {
    Overrides {
        variables: variables
            .iter()
            .map(|(name, value)| ((*name).into(), (*value).to_owned().into()))
            .collect(),
        flags: flags.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect(),
    }
}

fn load_with(text: impl AsRef<[u8]>, overrides: &Overrides) -> Result<Config, ConfigError> {
    let folder = TempDir::new().unwrap();
    std::fs::write(folder.path().join(FILE_NAME), text).unwrap();
    Config::load(&folder.path().join(FILE_NAME), overrides)
}

fn load(text: impl AsRef<[u8]>) -> Result<Config, ConfigError> {
    load_with(text, &Overrides::default())
}

#[track_caller]
fn assert_refused(text: &str, code: ErrorCode, line: Option<usize>, cause: &str) {
    let error = load(text).unwrap_err();
    assert!(matches!(error.origin, Origin::File(_, found) if found == line), "{error}");
    assert!(error.code == code && error.cause.contains(cause), "{error}");
}

#[test]
fn the_reported_digest_of_a_secret_depends_on_the_nodes_key() {
    let config = load_with(base(), &Overrides::default()).unwrap();
    let token = TokenEntry { tenant: TenantId(1), user: "ada".into(), digest: Digest::of(b"password").0 };
    let compared = agreement::Compared::of_tenants(&config, &[token]).unwrap();
    let digest = |key: &[u8]| {
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key);
        compared.report(&config, &key).settings["edge.tokens_file"].digest
    };
    assert_eq!(digest(b"one"), digest(b"one"));
    assert_ne!(digest(b"one"), digest(b"other"));
}

#[test]
fn the_defaults_are_those_of_core_and_the_standard_ports_of_the_nodes_host() {
    let config = load(base()).unwrap();
    let shard = data_file::shard_config(ClusterId(7), ReplicaId(0), data_file::Size::Standard);
    assert_eq!(config.shard(ReplicaId(0)), shard);
    assert_eq!(config.edge_limits(), EdgeLimits::for_shard(shard.layout.entry_max(), shard.window));
    assert_eq!(config.timeouts, AllTimeouts::default());
    let at = |port| Some(Endpoint::Name { host: "a.example".into(), port });
    assert_eq!(
        config.listen(),
        Listen { peers: at(7877), clients: at(7878), line: None, line_tls: None, admin: at(7880) }
    );
    assert_eq!(config.founders().unwrap(), Members::first(3, 2).unwrap());
}

#[test]
fn every_default_and_preset_is_within_its_own_range() {
    for Setting { key, kind, default, .. } in SETTINGS.iter() {
        assert!(!matches!(default, Unset::Value(text) if !kind.accepts(text)), "{key}");
    }
    for mut preset in [AllTimeouts::default(), AllTimeouts::wan()] {
        for timeout in TIMEOUTS {
            assert!((timeout.least..=timeout.most).contains((timeout.field)(&mut preset)), "{}", timeout.key);
        }
    }
}

#[test]
fn lists_are_arrays_in_the_file_and_comma_separated_elsewhere() {
    let text =
        base() + "[http]\norigins = [\"https://a.example\", \"https://b.example\"]\npath_prefix = \"/chat/\"";
    let variables = [("TIGERCHAT_HTTP_TRUSTED_PROXIES", "10.0.0.0/8, 2001:db8::1")];
    let gateway = load_with(text, &overrides(&variables, &[])).unwrap().edge_options().unwrap().gateway;
    assert_eq!(
        gateway.origins.0,
        ["https://a.example", "https://b.example"].map(|text| text.parse().unwrap())
    );
    let trusts = ["10.1.2.3", "2001:db8::1", "2001:db8::2", "127.0.0.1"]
        .map(|text| gateway.trusts(text.parse().unwrap()));
    assert_eq!((trusts, gateway.path_prefix.as_str()), ([true, true, false, false], "/chat"));
}

#[test]
fn every_timeout_has_a_setting_of_its_own() {
    let mut all = AllTimeouts::default();
    TIMEOUTS.iter().for_each(|timeout| *(timeout.field)(&mut all) = Duration::from_nanos(77));
    assert_eq!(format!("{all:?}").matches("77ns").count(), TIMEOUTS.len());
    assert_eq!(size_of::<AllTimeouts>(), TIMEOUTS.len() * size_of::<Duration>());
}

#[test]
fn flags_override_variables_which_override_the_file_and_its_preset() {
    let text = base()
        + "[edge]\nmax_queries = 1\nmax_in_flight = 1\nmax_connections = 5_00\n[timeouts]\npreset = \"wan\"\nping = \"300ms\"";
    let variables = [("TIGERCHAT_EDGE_MAX_QUERIES", "2"), ("TIGERCHAT_EDGE_MAX_IN_FLIGHT", "2")];
    let config = load_with(text, &overrides(&variables, &[("edge.max_queries", "3")])).unwrap();
    let limits = config.edge_options().unwrap().limits;
    assert_eq!((limits.questions, limits.inflight, limits.connections), (3, 2, 500));
    let mut expected = AllTimeouts::wan();
    expected.replica.ping = Duration::from_millis(300);
    assert_eq!(config.timeouts, expected);
}

#[test]
fn paths_are_relative_to_the_file_unless_they_come_from_elsewhere() {
    let config = load_with(base(), &overrides(&[("TIGERCHAT_EDGE_TOKENS_FILE", "mine")], &[])).unwrap();
    assert_eq!(config.values.path("edge.tokens_file"), Some("mine".into()));
    assert_eq!(config.data_file(ReplicaId(4)), config.values.folder().join("data/replica-4.tigerchat"));
    assert!(config.values.folder().is_absolute());
}

#[test]
fn a_wrong_setting_is_refused_with_its_line_and_the_valid_range() {
    for (more, code, cause) in [
        ("[edge]\nmax_conections = 5", ConfigKeyUnknown, "did you mean edge.max_connections?"),
        ("[log]\nmax_connections = 5", ConfigKeyUnknown, "did you mean edge.max_connections?"),
        ("\n[timeout]", ConfigKeyUnknown, "did you mean timeouts?"),
        ("\nadress = \"x\"", ConfigKeyUnknown, "did you mean address?"),
        ("[edge]\nmax_connections = -1", ConfigValueInvalid, "expected 1 to 1000000, found \"-1\""),
        ("[http]\norigins = [\"app.example.com\"]", ConfigValueInvalid, "such as `https://app.example.com`"),
        ("[http]\ntrusted_proxies = [\"10.0.0.0/33\"]", ConfigValueInvalid, "found \"10.0.0.0/33\""),
        (
            "[listen]\nline_tls = \"a.example:1\"",
            ConfigConflict,
            "listen.line_tls needs tls.certificate_file",
        ),
        ("[global_rooms]\npeers = [\"us\"]", ConfigConflict, "needs global_rooms.region"),
        ("[global_rooms]\nregion = \"EU\"", ConfigValueInvalid, "[global_rooms]"),
        ("[global_rooms]\nregion = \"eu\"\npeers = [\"eu\"]", ConfigValueInvalid, "[global_rooms]"),
        ("[edge]\nmax_connections = [1]", ConfigValueInvalid, "found a TOML array"),
        ("[timeouts]\nheartbeat = 20", ConfigValueInvalid, "expected 5ms to 10s with a unit"),
        ("[log]\nlevel = \"loud\"", ConfigValueInvalid, "error, warn, info, debug or trace"),
        ("[listen]\nadmin = \"7880\"", ConfigValueInvalid, "expected HOST:PORT"),
        ("[log]\nlevel = info", ConfigUnreadable, "invalid TOML"),
        ("[timeouts]\nheartbeat = \"80ms\"", ConfigConflict, "expected 160ms or more, found 100ms"),
        ("[shard]\nreplication_quorum = 1", ConfigConflict, "replication quorum of 2 to 3, found 1"),
        ("[shard]\nblock_kib = 512", ConfigConflict, "blocks no larger than entries"),
        (
            "[peers]\nsecurity = \"plain\"",
            ConfigConflict,
            "limited to loopback addresses, found a.example:7877",
        ),
        ("[listen]\nline = \"a.example:7878\"", ConfigConflict, "listen.clients and listen.line are both"),
        ("[edge]\nmax_frame_bytes = 2048", ConfigConflict, "must exceed edge.max_body_bytes"),
    ] {
        assert_refused(&(base() + more), code, Some(16), cause);
    }
}

#[test]
fn a_wrong_list_of_nodes_is_refused_with_its_line() {
    let (key_of_a, key_of_b) = (public(0), public(1));
    for (old, new, code, line, cause) in [
        ("replica = 1", "replica = 0", ConfigConflict, Some(10), "nodes a and b have the same replica id"),
        (&key_of_b, &key_of_a, ConfigConflict, Some(10), "the same key"),
        ("b.example", "A.example:7877", ConfigConflict, Some(10), "the same address"),
        ("b.example", "0.0.0.0", ConfigValueInvalid, Some(11), "nodes.b.address"),
        ("replica = 1\n", "", ConfigKeyMissing, Some(10), "nodes.b.replica is required"),
        ("\"replica\", ", "", ConfigConflict, Some(5), "not the role \"replica\""),
        ("\"edge\"", "\"admin\"", ConfigValueInvalid, Some(7), "nodes.a.roles"),
        ("nodes.b", "nodes.\"B \\u001b\"", ConfigValueInvalid, Some(10), "found \"B \\u{1b}\""),
        ("name = \"a\"", "name = \"z\"", ConfigConflict, Some(4), "one of the [nodes] (a, b)"),
        ("name = \"a\"", "", ConfigKeyMissing, None, "node.name is required"),
    ] as [(&str, &str, _, _, _); 10]
    {
        assert_refused(&base().replace(old, new), code, line, cause);
    }
}

#[test]
fn a_secret_in_the_wrong_place_is_refused_without_being_shown() {
    let digits = "5a".repeat(32);
    for text in [
        base().replace(&public(1), &secret(0x5a)),
        base() + &format!("[storage]\nmaster_key_file = \"{digits}\""),
        base() + &format!("[storage]\nmaster_key = \"{digits}\""),
        base() + &secret(0x5a),
    ] {
        let error = load(text).unwrap_err().to_string();
        assert!(!error.contains("5a5a"), "{error}");
    }
}

#[test]
fn a_misspelt_variable_is_refused_and_those_of_others_are_ignored() {
    let error = load_with(base(), &overrides(&[("TIGERCHAT_LOG_LEVLE", "debug")], &[])).unwrap_err();
    assert!(error.to_string().ends_with("did you mean TIGERCHAT_LOG_LEVEL?"), "{error}");
    let error = load_with(base(), &overrides(&[("TIGERCHAT_ATTACHMENTS_REGOIN", "x")], &[])).unwrap_err();
    assert!(error.to_string().ends_with("did you mean TIGERCHAT_ATTACHMENTS_REGION?"), "{error}");
    let others = [
        "TIGERCHAT_SEARCH",
        "TIGERCHAT_ATTACHMENTS_BUCKET",
        "TIGERCHAT_EDGE_SERVICE_HOST",
        "TIGERCHAT_EDGE_PORT_7878_TCP",
        "TIGERCHAT_MASTER_KEY",
        "TIGERCHAT_NODE_KEY",
    ];
    assert!(load_with(base(), &overrides(&others.map(|name| (name, "x")), &[])).is_ok());
}

#[test]
fn files_saved_on_windows_are_read_and_oversized_ones_are_not() {
    let text = format!("\u{feff}{}", base().replace('\n', "\r\n").replace(" = ", "\t=\t"));
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!([load(&text).unwrap().nodes.len(), load(utf16).unwrap().nodes.len()], [2, 2]);
    assert_refused(&"#".repeat((1 << 20) + 1), ConfigUnreadable, None, "at most 1048576 bytes");
}

#[test]
fn the_node_key_must_be_listed_and_may_come_from_the_environment() {
    let config = load(base()).unwrap();
    let with_key = |text: &str| config.credentials(&overrides(&[("TIGERCHAT_NODE_KEY", text)], &[]));
    assert!(with_key(&secret(0)).unwrap().unwrap().wants_signatures);
    let unlisted = with_key(&secret(9)).unwrap_err().to_string();
    assert!(unlisted.starts_with("18005") && unlisted.contains(&public(9)), "{unlisted}");
    assert!(with_key("hunter2").is_err_and(|error| !error.to_string().contains("hunter2")));
}

#[test]
fn a_reload_refuses_a_new_identity_and_names_what_needs_a_restart() {
    let running = load(base()).unwrap();
    let reload = |text: String| running.check_reload(&load(text).unwrap());
    assert_eq!(reload(base() + "[edge]\nmax_queries = 1\n[log]\nlevel = \"debug\""), Ok(vec![]));
    assert_eq!(reload(base() + "[timeouts]\nping = \"90ms\""), Ok(vec!["timeouts.ping"]));
    for (old, new) in [("name = \"a\"", "name = \"b\""), ("replica = 0", "replica = 5"), ("007\"", "008\"")] {
        assert_eq!(reload(base().replace(old, new)).unwrap_err().code, ConfigConflict, "{new}");
    }
}

#[test]
fn a_mistake_in_a_tenant_is_named_with_its_line() {
    const KEY: &str = "[tenants.default.keys.k]\n";
    for (tables, code, line, cause) in [
        ("[tenants.acme]", ConfigKeyMissing, 15, "tenants.acme.id is required"),
        ("[tenants.acme]\nid = 1", ConfigConflict, 15, "has id 1"),
        ("[tenants.7]\nid = 8", ConfigConflict, 15, "needs a letter"),
        ("[tenants.a]\nid = 2\n[tenants.b]\nid = 2", ConfigConflict, 17, "the same id"),
        ("[tenants.a]\nid = 2\naudiance = \"x\"", ConfigKeyUnknown, 17, "did you mean audience"),
        ("[tenants.default]\nmax_lifetime = 60", ConfigValueInvalid, 16, "1s to 30d"),
        (
            "[tenants.default]\ndefault_cap = { \"*\" = [\"all\"] }",
            ConfigValueInvalid,
            16,
            "read, write or manage",
        ),
        (&format!("{KEY}key_file = \"k\""), ConfigKeyMissing, 15, "algorithm is required"),
        (&format!("{KEY}algorithm = \"none\""), ConfigValueInvalid, 16, "EdDSA, ES256"),
        (&format!("{KEY}key_file = \"{}\"", secret(1)), ConfigValueInvalid, 16, "a path"),
        (&format!("{KEY}jwks_url = \"http://id.example/keys\""), ConfigValueInvalid, 16, "https"),
        (
            &format!("{KEY}jwks_url = \"https://id.example\"\nalgorithm = \"HS256\""),
            ConfigConflict,
            15,
            "need key_file",
        ),
    ] {
        assert_refused(&format!("{}{tables}", base()), code, Some(line), cause);
    }
}

#[test]
fn a_reload_cannot_change_the_id_of_a_tenant() {
    let with = |tables: &str| load(format!("{}{tables}", base())).unwrap();
    let running = with("[tenants.acme]\nid = 2");
    assert_eq!(
        running.check_reload(&with("[tenants.renamed]\nid = 2\n[tenants.new]\nid = 3")),
        Ok(Vec::new())
    );
    assert_eq!(running.check_reload(&with("[tenants.acme]\nid = 3")).unwrap_err().code, ConfigConflict);
}

fn founded(nodes: Vec<NodeEntry>, config: &Config) -> DirectoryLog {
    let (sizes, replicas) = (Some(config.directory_sizes()), vec![(ReplicaId(0), NodeId(0))]);
    let shards = vec![NewShard { id: DIRECTORY, sizes, existing: None, replicas }];
    let mut log = DirectoryLog::default();
    log.append(1, &Change::Found { nodes, shards, spreads: true, restored: Vec::new() }.encode());
    log
}

#[test]
fn the_directory_adds_updates_and_removes_nodes_but_the_file_wins() {
    let mut config = load(base()).unwrap();
    let [a, b] = config.founding().0.try_into().unwrap();
    let key = Signer::parse(&secret(2)).unwrap().public().to_bytes();
    let c =
        NodeEntry { id: NodeId(2), name: "c".into(), address: "c:1".into(), keys: vec![key], ..b.clone() };
    let mut log = founded(vec![a, NodeEntry { address: "old:1".into(), ..b }, c.clone()], &config);
    let mut addresses = |log: &DirectoryLog| {
        config.adopt(log.directory());
        config.founding().0.into_iter().map(|node| node.address).collect::<Vec<_>>()
    };
    assert_eq!(addresses(&log), ["a.example:7877", "b.example:7877", "c:1"]);
    log.append(2, &Change::SetNode { node: NodeEntry { address: "c:2".into(), ..c } }.encode());
    log.append(3, &Change::SetNodeState { node: NodeId(1), state: NodeState::Removed }.encode());
    assert_eq!(addresses(&log), ["a.example:7877", "c:2"]);
}

#[test]
fn a_damaged_or_foreign_cache_counts_as_empty() {
    let (config, folder) = (load(base()).unwrap(), TempDir::new().unwrap());
    let (log, file) = (founded(config.founding().0, &config), folder.path().join("directory.cache"));
    let version = |cluster| directory::read_cache(folder.path(), ClusterId(cluster)).directory().version;
    assert_eq!(version(7), 0);
    directory::write_cache(folder.path(), ClusterId(7), log.bytes()).unwrap();
    assert_eq!((version(7), version(8)), (1, 0));
    let intact = std::fs::read(&file).unwrap();
    for at in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[at] ^= 1;
        for damaged in [&flipped, &intact[..at]] {
            std::fs::write(&file, damaged).unwrap();
            assert_eq!(version(7), 0, "at byte {at}");
        }
    }
}

#[test]
fn many_edges_need_blocks_whose_root_can_list_their_sessions() {
    let edges =
        |shard: &str| load(format!("{}[shard]\n{shard}", base())).map(|it| it.shard(ReplicaId(0)).sessions);
    assert_eq!(
        [edges(""), edges("edges = 256"), edges("edges = 1024\nblock_kib = 128")],
        [Ok(64), Ok(256), Ok(1024)]
    );
    assert!(edges("edges = 257").unwrap_err().cause.contains("expected at most 256 edges"));
}

#[test]
fn the_edge_gets_threads_of_its_own_from_four_cores_on() {
    assert_eq!([1, 3, 4, 8, 64].map(edge::edge_loops), [1, 1, 2, 4, 8]);
}
