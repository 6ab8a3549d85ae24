//! `tigerctl attachments`. Each command begins by comparing an edge's store with the shards.
//!
//! Invariant: objects are removed only from the recorded store, after every shard has answered through its leader.

use std::process::ExitCode;

use serde_json::Value;
use tigerchat_core::chat::comparison::{Comparison, ObjectState, Round, StoredObject};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::fork::lost_uploads;
use tigerchat_core::fork::reconcile::Unreadable;
use tigerchat_core::wire::stores::{Origin, StoreIdentity, StoreRecord};
use tigerchat_node::audit::statement::Action;
use tigerchat_runtime::error::{Failure, joined};
use tigerchat_runtime::object;
use tigerchat_runtime::stdout::printable;

use super::fleet::{Fleet, FleetError};
use super::health::abandoned_files;
use super::terminal::{Progress, confirm};
use crate::admin::attachments::{self as shards, ShardRecord};
use crate::admin::repairs::Sessions;
use crate::cli;
use crate::cli::attachments::{Adopt, AttachmentsCommand, Check, TakeOver};

/// The names that fit in one signed action.
const REMOVALS_MAX: usize = 48;

/// The states that are only counted, each with its name and its meaning.
const COUNTED: [(ObjectState, &str, &str); 6] = [
    (ObjectState::Served, "served", "files of messages"),
    (ObjectState::Unused, "unused", "uploads that no message names yet"),
    (ObjectState::Ended, "ended", "to be removed by a sweep"),
    (ObjectState::Waiting, "waiting", "to be removed after `tigerctl attachments take-over`"),
    (ObjectState::Foreign, "foreign", "objects of other clusters"),
    (ObjectState::UnknownGlobal, "global", "known to no shard, but perhaps to another region"),
];

/// An edge's store, compared with the shards.
struct Survey {
    node: String,
    location: String,
    store: StoreIdentity,
    comparison: Comparison,
    records: Vec<ShardRecord>,
    /// The number of objects that are neither attachments nor markers.
    others: u64,
}

pub(super) fn run(
    fleet: &mut Fleet,
    shard: &cli::Shard,
    command: &AttachmentsCommand,
    yes: bool,
) -> Result<ExitCode, Failure> {
    match command {
        AttachmentsCommand::Check(args) => return check(fleet, shard, args, yes),
        AttachmentsCommand::TakeOver(args) => take_over(fleet, shard, args, yes)?,
        AttachmentsCommand::Adopt(args) => adopt(fleet, shard, args, yes)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn conflict(cause: String) -> FleetError {
    FleetError::Refused(ErrorCode::ConfigConflict, cause)
}

fn stored_object(listed: &Value) -> StoredObject {
    StoredObject {
        name: listed["name"].as_str().unwrap_or_default().into(),
        size: listed["size"].as_u64().unwrap_or(0),
        modified_ms: listed["modified_ms"].as_u64().unwrap_or(u64::MAX),
        is_hidden: listed["hidden"] == true,
        content: listed["content"].as_str().unwrap_or_default().into(),
    }
}

impl Survey {
    /// Uses the store of `node`, or else of the active region's first edge that has the recorded store.
    fn take(fleet: &mut Fleet, shard: &cli::Shard, node: Option<&str>) -> Result<Self, Failure> {
        let edges = fleet
            .config
            .nodes
            .iter()
            .filter(|it| it.edge && !it.id().is_some_and(|id| fleet.directory().is_standby(id)));
        let names: Vec<String> = match node {
            Some(name) => vec![fleet.node(name)?.name.clone()],
            None => edges.map(|it| it.name.clone()).collect(),
        };

        let mut errors = vec![conflict("no edge has listed the cluster's store".into())];
        for name in names {
            let mut comparison = Comparison::new(fleet.config.cluster);
            let records = shards::list(shard, &mut comparison, Round::Before)?;
            let listed = Self::list_store(fleet, name, comparison, records);
            match listed
                .and_then(|it| if node.is_some() { Ok(it) } else { it.require_recorded().map(|()| it) })
            {
                Ok(mut survey) => {
                    survey.records = shards::list(shard, &mut survey.comparison, Round::After)?;
                    return Ok(survey);
                }
                Err(error) if node.is_some() => return Err(error.into()),
                Err(error) => errors.push(error),
            }
        }
        Err(FleetError::Several(errors).into())
    }

    fn list_store(
        fleet: &mut Fleet,
        node: String,
        mut comparison: Comparison,
        records: Vec<ShardRecord>,
    ) -> Result<Self, FleetError> {
        let mut progress = Progress::new();
        let mut count = 0_u64;
        let done: Value = fleet.act(&node, Action::StoreList, |page| {
            for listed in page.as_array().into_iter().flatten() {
                comparison.add_object(stored_object(listed));
                count += 1;
            }
            progress.show(&format!("node {node} has listed {count} objects"));
        })?;

        let number = |field: &str| done[field].as_u64().unwrap_or(0);
        let store = StoreIdentity { witness: number("witness"), location: number("digest") as u32 };
        let location = printable(done["location"].as_str().unwrap_or_default());
        Ok(Self { node, location, store, comparison, records, others: number("others") })
    }

    fn require_recorded(&self) -> Result<(), FleetError> {
        let Self { node, location, .. } = self;
        match self.records.iter().find(|it| !self.comparison.matches(&it.record, self.store)) {
            Some(other) => Err(conflict(format!(
                "node {node} has {location}, but shard {} has recorded another store: see `tigerctl attachments adopt`",
                other.shard.0
            ))),
            None => Ok(()),
        }
    }

    /// Decides the objects of global rooms that no shard knows, as far as their rooms allow it.
    fn settle_lost_uploads(&mut self, shard: &cli::Shard) -> Result<(), Failure> {
        self.require_recorded()?;
        let ids = Vec::from_iter(self.records.iter().map(|it| it.shard));
        let mut sessions = Sessions::new(shard, &[])?;

        lost_uploads::settle(&mut sessions, &ids, &mut self.comparison).map_err(|Unreadable(cause)| {
            let cause = format!("nothing is removed, because the search of global rooms has failed: {cause}");
            FleetError::Refused(ErrorCode::LossUnsettled, cause).into()
        })
    }

    fn names(&self, state: ObjectState) -> Vec<String> {
        self.comparison.objects(state).map(ToString::to_string).collect()
    }

    fn count(&self, state: ObjectState) -> usize {
        self.comparison.objects(state).count()
    }
}

fn check(fleet: &mut Fleet, shard: &cli::Shard, args: &Check, yes: bool) -> Result<ExitCode, Failure> {
    let mut survey = Survey::take(fleet, shard, args.node.as_deref())?;
    if args.remove_unknown && survey.count(ObjectState::UnknownGlobal) > 0 {
        survey.settle_lost_uploads(shard)?;
    }

    let missing = survey.names(ObjectState::Missing);
    let mut unknown = survey.names(ObjectState::Unknown);
    if args.global {
        unknown.extend(survey.names(ObjectState::UnknownGlobal));
    }
    let clusters = survey.comparison.clusters().filter(|it| *it != fleet.config.cluster);
    let clusters: Vec<String> = clusters.map(|it| it.to_string()).collect();

    if !args.json {
        missing.iter().for_each(|name| println!("missing {name}"));
        unknown.iter().for_each(|name| println!("unknown {name}"));
        println!("{}, as node {} lists it:", survey.location, survey.node);
        println!("{:>9} missing: files of messages that the store lacks", missing.len());
        println!("{:>9} unknown: this cluster's objects that no shard knows", unknown.len());
        for (state, name, meaning) in COUNTED {
            println!("{:>9} {name}: {meaning}", survey.count(state));
        }
        println!("{:>9} other: objects that are not attachments", survey.others);
        clusters.iter().for_each(|id| println!("cluster {id} has used this store too"));
    }

    let removes = args.remove_unknown && !unknown.is_empty();
    let removed = if removes { remove(fleet, &survey, &unknown, yes)? } else { 0 };
    let undecided = if args.global { 0 } else { survey.count(ObjectState::UnknownGlobal) };
    let agrees = missing.is_empty() && removed == unknown.len() && undecided == 0;

    if args.json {
        let mut result = object!({
            "location": survey.location, "node": survey.node, "missing": missing, "unknown": unknown,
            "removed": removed, "other": survey.others, "other_clusters": clusters,
        });
        for (state, name, _) in COUNTED {
            result[name] = survey.count(state).into();
        }
        println!("{result}");
    } else if removes {
        println!("removed {removed} of {} unknown objects", unknown.len());
    }

    if args.remove_unknown && undecided > 0 {
        eprintln!(
            "{undecided} objects are kept, because a peer may still return their messages: repeat the command once the \
             relays have caught up, and give --global if their rooms no longer exist"
        );
    } else if undecided > 0 {
        eprintln!("no erasure reaches {undecided} objects of global rooms: --remove-unknown decides them");
    }
    Ok(if agrees { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the number of objects that are gone with all their versions.
fn remove(fleet: &mut Fleet, survey: &Survey, objects: &[String], yes: bool) -> Result<usize, Failure> {
    survey.require_recorded()?;
    let directory = fleet.directory();
    if directory.nodes.keys().any(|node| directory.is_lost(*node)) {
        let cause = "the lost region may have the messages of these objects: rejoin or remove it first";
        return Err(conflict(cause.into()).into());
    }
    // Without the directory's leader, the list of shards may be an old one.
    if directory.exists() || survey.records.iter().any(|it| it.has_ranges) {
        let is_current = fleet.coordinator_view().is_some();
        let shards = fleet.directory().data_shards().map(|it| it.id);
        if !is_current || !shards.eq(survey.records.iter().map(|it| it.shard)) {
            let cause = "no coordinator confirms that all shards were listed, so nothing is removed";
            return Err(FleetError::Refused(ErrorCode::DirectoryUnavailable, cause.into()).into());
        }
    }
    if let Some(line) = abandoned_files(fleet).first() {
        let cause =
            format!("nothing is removed, because an old data file may have these objects' messages: {line}");
        return Err(conflict(cause).into());
    }
    if !yes {
        confirm(&format!("Remove {} unknown objects from {} permanently?", objects.len(), survey.location))?;
    }

    let mut progress = Progress::new();
    let mut removed = 0;
    for batch in objects.chunks(REMOVALS_MAX) {
        let kept: u64 = fleet.act(&survey.node, Action::StoreRemove { objects: batch.into() }, drop)?;
        removed += batch.len().saturating_sub(kept as usize);
        progress.show(&format!("{removed} objects removed"));
    }

    drop(progress);
    if removed < objects.len() {
        eprintln!(
            "the store keeps versions of some objects: they are locked, or the credentials may not delete versions"
        );
    }
    Ok(removed)
}

fn take_over(fleet: &mut Fleet, shard: &cli::Shard, args: &TakeOver, yes: bool) -> Result<(), Failure> {
    let survey = Survey::take(fleet, shard, None)?;
    let mut origins = survey.comparison.borrowed_origins();
    origins.extend(args.from.map(Origin::of).filter(|it| !origins.contains(it)));
    if origins.is_empty() {
        println!(
            "this cluster owns all files that its shards know; --from takes over another cluster's uploads"
        );
        return Ok(());
    }

    let owner = |origin: &Origin| match survey.comparison.owner(*origin) {
        Some(id) => format!("cluster {}", printable(id)),
        None => format!("the cluster whose id ends with {:04x}", origin.0),
    };
    let owners = joined(&origins.iter().map(owner).collect::<Vec<_>>(), " and ");
    let location = &survey.location;
    let waiting = survey.count(ObjectState::Waiting);
    if !yes {
        confirm(&format!(
            "Take over the files of {owners} in {location}? This removes {waiting} of them permanently, and later each \
             that is erased or expires here, even if the previous owner still serves it."
        ))?;
    }

    for Origin(origin) in origins {
        fleet.act::<Value>(&survey.node, Action::StoreTakeOver { origin }, drop)?;
    }
    println!("this cluster now owns the files of {owners} in {location}");
    println!("`tigerctl attachments check` lists those that were sent after the backup");
    Ok(())
}

fn adopt(fleet: &mut Fleet, shard: &cli::Shard, args: &Adopt, yes: bool) -> Result<(), Failure> {
    if fleet.node(&args.node)?.id().is_some_and(|id| fleet.directory().is_standby(id)) {
        let cause = format!("expected an edge of the active region, found {} of the standby", args.node);
        return Err(conflict(cause).into());
    }

    let survey = Survey::take(fleet, shard, Some(&args.node))?;
    let Survey { node, location, .. } = &survey;
    if !survey.comparison.has_witness(survey.store.witness) {
        let cause = format!("node {node} has not written its marker to {location}: see `tigerctl status`");
        return Err(FleetError::Refused(ErrorCode::StoreFailed, cause).into());
    }

    let missing = survey.count(ObjectState::Missing);
    if missing > 0 && !args.accept_missing {
        let cause = format!(
            "{location} lacks {missing} of the messages' files, which `tigerctl attachments check --node {node}` lists: copy \
             them, or give --accept-missing"
        );
        return Err(conflict(cause).into());
    }
    if !yes {
        confirm(&format!(
            "Make {location} the cluster's store? Edges with another store will stop serving files."
        ))?;
    }

    shards::record(shard, &survey.records, StoreRecord::of(survey.store))?;
    println!("{location} is the cluster's store, and erasures no longer reach any other");
    println!("run `tigerctl attachments check` before you delete the old store");
    Ok(())
}
