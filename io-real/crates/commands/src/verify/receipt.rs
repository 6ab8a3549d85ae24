//! The check of a receipt against the replicas' public keys, and against an export.
//!
//! Invariant: a signature counts only for a key that the caller names or that its cluster has listed, and each node counts
//! once. The keys in the receipt prove nothing by themselves.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use litemap::LiteMap;
use serde::Deserialize;
use serde_json::Value;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::types::{ClusterId, ShardId, TenantId};
use tigerchat_core::wire::entry::Digest;
use tigerchat_core::wire::receipt::Statement;
use tigerchat_node::config::known_keys::KnownKeys;
use tigerchat_node::config::{Config, ConfigError, Overrides};
use tigerchat_runtime::crypto::signing::PublicKey;
use tigerchat_runtime::error::numbered;
use tigerchat_runtime::input::parse::parse_hex;
use tigerchat_runtime::input::text;
use tigerchat_runtime::object;
use tigerchat_runtime::stdout::printable;

use super::VerifyError;
use crate::cli::Verify;
use crate::ctl::fleet::Fleet;
use crate::ctl::trust::remembered_keys;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiptError {
    #[error(
        "name the replicas' public keys with --config or --replica-keys: the keys in a receipt prove nothing"
    )]
    NoKeys,
    #[error("--config, --replica-keys and --export apply only to receipts, and this is {0}")]
    Flags(&'static str),
    #[error("expected a receipt, found {0}")]
    NotReceipt(String),
    #[error("--signed-by applies only to exports: use --replica-keys")]
    SignedBy,
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("the receipt's member `{0}` is missing, or has the wrong form")]
    Malformed(&'static str),
    #[error("{}", wrong(format_args!("expected valid signatures of {needed} of the {replicas} replicas, found {found}")))]
    NoQuorum { needed: usize, replicas: usize, found: usize },
    #[error("{}", wrong("the export is of another cluster, room or epoch"))]
    OtherRoom,
    #[error("{}", wrong(format_args!("the export has entries {first} to {head}, and so not that of the receipt")))]
    NotCovered { first: u64, head: u64 },
    #[error("{}", wrong("the export has another chain value at the receipt's entry"))]
    OtherChain,
    #[error("the export: {0}")]
    Export(Box<VerifyError>),
}

fn wrong(what: impl std::fmt::Display) -> String {
    numbered(ErrorCode::SignatureWrong, what)
}

impl ReceiptError {
    pub(super) fn exit_code(&self) -> u8 {
        match self {
            Self::NoKeys
            | Self::Flags(_)
            | Self::NotReceipt(_)
            | Self::Malformed(_)
            | Self::SignedBy
            | Self::Config(_) => 2,
            Self::Export(error) => error.exit_code(),
            _ => 1,
        }
    }
}

#[derive(Debug)]
struct Receipt<'a> {
    statement: Statement<'a>,
    signatures: Vec<Signature>,
}

#[derive(Debug, Deserialize)]
struct Signature {
    key: String,
    signature: String,
}

impl<'a> Receipt<'a> {
    /// Numbers may be JSON numbers or strings, because programs that store JSON convert between the two.
    fn read(json: &'a Value) -> Result<Self, ReceiptError> {
        use ReceiptError::Malformed;
        let text = |name: &str| json[name].as_str().unwrap_or_default();
        let number = |name: &'static str| {
            json[name].as_u64().or_else(|| text(name).parse().ok()).ok_or(Malformed(name))
        };
        let id = |name| u32::try_from(number(name)?).map_err(|_| Malformed(name));
        let statement = Statement {
            cluster: ClusterId(u128::from_be_bytes(parse_hex(text("cluster")).ok_or(Malformed("cluster"))?)),
            shard: ShardId(id("shard")?),
            tenant: TenantId(id("tenant")?),
            room: Some(text("room"))
                .filter(|room| tigerchat_core::chat::is_room_id(room))
                .ok_or(Malformed("room"))?,
            epoch: number("epoch")?,
            seq: number("seq")?,
            chain: Digest(parse_hex(text("chain")).ok_or(Malformed("chain"))?),
        };
        let signatures =
            serde_json::from_value(json["signatures"].clone()).map_err(|_| Malformed("signatures"))?;
        Ok(Self { statement, signatures })
    }

    /// The number of replicas, each given by its keys, that have signed the statement.
    fn signers(&self, replicas: &[Vec<PublicKey>]) -> usize {
        let message = self.statement.signed_bytes();
        let has_signed = |key: &PublicKey| {
            let own = self.signatures.iter().filter(|it| it.key.parse().as_ref() == Ok(key));
            own.filter_map(|it| parse_hex(&it.signature))
                .any(|signature| key.verify_strict(&message, &signature))
        };
        replicas.iter().filter(|keys| keys.iter().any(has_signed)).count()
    }

    /// The same with all keys that the cluster has listed. Its nodes are asked only if the stored keys leave one unknown.
    fn known_signers(&self, config: &Path, args: &Verify, needed: usize) -> Result<usize, ReceiptError> {
        let count = |known: &KnownKeys| {
            let mut replicas = LiteMap::<&str, Vec<PublicKey>>::new();
            for (key, owner) in known.0.iter().filter(|(_, owner)| owner.replica) {
                replicas.entry(&owner.name).or_default().extend(key.parse::<PublicKey>());
            }
            self.signers(&with_given_keys(replicas.values().cloned().collect(), args))
        };
        let mut known = remembered_keys(&Config::load(config, &Overrides::default())?);
        if count(&known) < needed
            && self.signatures.iter().any(|it| !known.0.contains_key(&it.key))
            && let Ok(mut fleet) = Fleet::load(config)
        {
            fleet.learn_keys();
            known = fleet.keys;
        }
        Ok(count(&known))
    }
}

fn with_given_keys(mut replicas: Vec<Vec<PublicKey>>, args: &Verify) -> Vec<Vec<PublicKey>> {
    for key in &args.replica_keys {
        if !replicas.iter().flatten().any(|known| known == key) {
            replicas.push(vec![*key]);
        }
    }
    replicas
}

/// The receipt in a file, alone or in its reply.
pub(super) fn find(content: &[u8]) -> Option<Value> {
    let mut json: Value = serde_json::from_str(&text::decode(content).ok()?).ok()?;
    let receipt = json.get_mut("receipt").map(Value::take).unwrap_or(json);
    receipt.get("signatures").is_some().then_some(receipt)
}

/// What a file holds that is no receipt.
pub(super) fn describe(content: &[u8]) -> String {
    let Ok(text) = text::decode(content) else { return "something else".into() };
    match serde_json::from_str::<Value>(&text) {
        _ if text.trim().is_empty() => "an empty file".into(),
        Ok(json) if json.get("error").is_some() => {
            let error: String = json["error"].to_string().chars().take(300).collect();
            format!("an error reply: {}", printable(&error))
        }
        Ok(_) => "JSON without the member `signatures`".into(),
        Err(error) if text.trim_start().starts_with('{') => format!("invalid JSON: {error}"),
        Err(_) => "something else, which is not JSON".into(),
    }
}

pub(super) fn check(json: Value, args: &Verify) -> Result<(), VerifyError> {
    let (nodes, replicas) = trusted_keys(args)?;
    let receipt = Receipt::read(&json)?;
    let statement = receipt.statement;
    let (listed, needed) = (receipt.signers(&nodes), replicas / 2 + 1);
    let found = match &args.config {
        Some(path) if listed < needed => receipt.known_signers(path, args, needed)?,
        _ => listed,
    };
    let result = match args.chain.filter(|chain| chain.0 != statement.chain) {
        _ if found < needed => Err(ReceiptError::NoQuorum { needed, replicas, found }.into()),
        Some(expected) => Err(VerifyError::Chain { expected: expected.0, found: statement.chain }),
        None => {
            args.export.as_deref().map_or(Ok(()), |path| compare(&statement, path)).map_err(VerifyError::from)
        }
    };
    let Statement { cluster, room, epoch, seq, chain, .. } = statement;
    if args.json {
        let what = result.as_ref().err().map(ToString::to_string);
        let row = object!({"whole": result.is_ok(), "what": what, "cluster": cluster.to_string(), "tenant": statement.tenant.0, "room": room,
            "epoch": epoch.to_string(), "seq": seq.to_string(), "chain": chain.to_string(), "signers": found,
            "listed_signers": listed, "replicas": replicas});
        println!("{row}");
    } else if result.is_ok() {
        println!(
            "valid: entry {seq} of room {room}, epoch {epoch}, of cluster {cluster} has the chain value {chain}"
        );
        let export = if args.export.is_some() { "; the export is intact and has that value" } else { "" };
        println!("signed by {found} of {replicas} replicas{export}");
        if found > listed {
            println!("{} of them used former keys, or others that the file does not list", found - listed);
        }
    }
    result
}

/// The keys of each node that may host a replica, and the number of a shard's replicas. A node has two keys while one
/// replaces the other.
fn trusted_keys(args: &Verify) -> Result<(Vec<Vec<PublicKey>>, usize), ReceiptError> {
    if !args.signed_by.is_empty() {
        return Err(ReceiptError::SignedBy);
    }
    let (mut replicas, mut per_shard): (Vec<Vec<PublicKey>>, _) = (Vec::new(), None);
    if let Some(path) = &args.config {
        let config = Config::load(path, &Overrides::default())?;
        // With a directory, a shard is on only some of the nodes. The copy of the directory came from one node, so it adds
        // no key, and cannot lower the configured number of replicas.
        let log = config.read_directory();
        let placed = log.directory().shards.get(&FIRST_SHARD).map(|shard| shard.staying().count());
        let placed = placed.or(config.values.optional::<u32>("cluster.shards").map(|_| 0));
        per_shard = placed.map(|count| count.max(config.values.parsed("shard.replicas")));
        replicas.extend(config.nodes.into_iter().filter(|node| node.replica.is_some()).map(|node| node.keys));
    }
    let replicas = with_given_keys(replicas, args);
    let count = per_shard.unwrap_or(replicas.len());
    if count == 0 { Err(ReceiptError::NoKeys) } else { Ok((replicas, count)) }
}

/// Checks that an intact export has the statement's chain value. Every earlier entry of it is then proved too.
fn compare(statement: &Statement<'_>, path: &Path) -> Result<(), ReceiptError> {
    let failed = |error: VerifyError| ReceiptError::Export(Box::new(error));
    let file = File::open(path).map_err(|error| failed(error.into()))?;
    let (mut lines, mut chain) = (BufReader::new(file), None);
    super::check_encoding(lines.fill_buf().map_err(|error| failed(error.into()))?).map_err(failed)?;
    // One pass, so that the value is from the bytes that were verified.
    let start = format!("{{\"seq\":\"{}\",", statement.seq);
    let note = |line: &[u8]| {
        if line.starts_with(start.as_bytes()) {
            chain = serde_json::from_slice::<Value>(line)
                .ok()
                .and_then(|entry| parse_hex(entry["chain"].as_str()?));
        }
    };
    let head = super::lines(&mut lines, note).map_err(failed)?.map_err(|wrong| failed(wrong.into()))?.head;
    let Statement { cluster, shard, tenant, room, epoch, .. } = *statement;
    if (head.cluster, head.shard, head.tenant, &*head.room, head.epoch)
        != (cluster, shard, tenant, room, epoch)
    {
        return Err(ReceiptError::OtherRoom);
    }
    let chain = chain.ok_or(ReceiptError::NotCovered { first: head.first, head: head.head })?;
    if Digest(chain) == statement.chain { Ok(()) } else { Err(ReceiptError::OtherChain) }
}
