//! `tigerctl tenant create` and `update`: a tenant's id, shards and public keys in the directory.

use std::path::Path;

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::map::TENANT_SHARDS_DEFAULT;
use tigerchat_core::types::TenantId;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::config::settings::{Kind, is_node_name};
use tigerchat_node::config::tenants::Tenant;
use tigerchat_node::config::{Config, Origin, Overrides};
use tigerchat_node::control::configuration::{InForce, check_tenants, ensure_key, in_force};
use tigerchat_runtime::error::{Failure, joined, numbered};
use tigerchat_runtime::stdout::printable;

use super::fleet::{Fleet, Seen};
use super::{roster, terminal};
use crate::cli::placement::{TenantCreate, TenantUpdate};
use crate::init;
use crate::serve::hazards;

pub(crate) fn create(fleet: &mut Fleet, path: &Path, args: &TenantCreate) -> Result<(), Failure> {
    let name = &args.name;
    fleet.require_directory()?;
    check_tenants(&fleet.config, None, fleet.directory())?;
    let (mut listed, nodes) = (find(&fleet.config, name), in_force(&mut fleet.remotes));
    let id = choose_id(fleet, listed.as_ref(), &nodes, args)?;
    // A tenant that the nodes' files have stays theirs, until `tenant update`.
    let needs_keys = fleet.directory().roster.tenants.get(&id).is_none_or(|keys| keys.is_copy)
        && nodes.iter().all(|(_, node)| !node.listed.contains_key(&id.0));
    let may_set = fleet.config.node.role.as_ref().is_none_or(|role| role.commands.contains(&"tenant-keys"));
    if needs_keys && listed.is_none() && args.id.is_none() {
        if !may_set {
            let cause = "a new key needs a role that allows `tenant-keys`: give --id to create the tenant without one";
            return Err(numbered(ErrorCode::CommandForbidden, cause).into());
        }
        roster::require_extended(fleet)?;
        give_shards(fleet, id, args)?;
        listed = make_key(path, id, name)?;
    } else {
        give_shards(fleet, id, args)?;
    }
    match listed {
        Some(tenant) if needs_keys && may_set && fleet.directory().is_extended() => set_keys(fleet, &tenant)?,
        _ if needs_keys => println!("no edge has a key of {name} yet: see `tigerctl tenant update --help`"),
        _ => {}
    }
    fleet.poll(*args.wait.timeout, &mut |fleet| {
        let (nodes, directory) = (fleet.survey(), fleet.directory());
        if !directory.tenant(id).is_some_and(|tenant| tenant.is_ready) {
            return Ok(Some(format!("tenant {name} waits for its shards")));
        }
        // A client may connect to any node next.
        let is_behind = |node: &&Seen| {
            node.report
                .as_ref()
                .is_some_and(|it| roster::is_behind(fleet, &node.name, it.version, directory.version))
        };
        Ok(nodes
            .iter()
            .find(is_behind)
            .map(|node| format!("node {} does not know the tenant yet", node.name)))
    })?;
    roster::await_adoption(fleet, *args.wait.timeout)?;
    let shards = fleet.directory().tenant(id).expect("it was awaited").shards.iter();
    let shards: Vec<u32> = shards.map(|shard| shard.0).collect();
    println!("tenant {name} (id {}) is served by its shards: {}", id.0, joined(&shards, ", "));
    Ok(())
}

pub(super) fn find(config: &Config, name: &str) -> Option<Tenant> {
    config.listed_tenants().iter().find(|tenant| tenant.name == name).cloned()
}

/// The id that the tenant has anywhere, or else one above all that are in use.
fn choose_id(
    fleet: &Fleet,
    listed: Option<&Tenant>,
    nodes: &[(String, InForce)],
    TenantCreate { name, id, .. }: &TenantCreate,
) -> Result<TenantId, Failure> {
    let conflict = |cause: String| Origin::Flag.error(ErrorCode::ConfigConflict, printable(&cause)).into();
    if let Some((listed, id)) = listed.zip(*id).filter(|(listed, id)| listed.id.0 != *id) {
        return Err(conflict(format!(
            "--id: tenant {name} has the id {} under [tenants], found {id}",
            listed.id.0
        )));
    }
    if id.is_none() && (!is_node_name(name) || name.bytes().all(|byte| byte.is_ascii_digit())) {
        return Err(conflict(format!("expected a name of {} with a letter, found {name:?}", Kind::NodeName)));
    }
    let of_nodes = nodes.iter().flat_map(|(_, node)| &node.listed).map(|(id, name)| (*id, name));
    let held = fleet.directory().tenants.iter().map(|it| (it.id.0, &it.name));
    let used: Vec<_> =
        held.chain(fleet.config.tenants.iter().map(|it| (it.id.0, &it.name))).chain(of_nodes).collect();
    let known = used.iter().find(|(_, other)| *other == name).map(|(id, _)| *id);
    let next = || {
        used.iter().map(|(id, _)| *id).chain(fleet.directory().doubtful_tenant_ids()).max()?.checked_add(1)
    };
    let id = id.or(listed.map(|it| it.id.0)).or(known).or_else(next);
    let id = id.ok_or_else(|| conflict("the highest id is in use: give --id".into()))?;
    for (node, in_force) in nodes.iter().filter(|_| fleet.directory().tenant(TenantId(id)).is_none()) {
        if let Some((other, as_name)) = in_force.listed.iter().find(|it| (*it.0 == id) != (it.1 == name)) {
            return Err(conflict(format!(
                "tenant {name} is to get the id {id}, but the file of node {node} has tenant {as_name} with the id {other}"
            )));
        }
    }
    Ok(TenantId(id))
}

fn give_shards(fleet: &mut Fleet, id: TenantId, args: &TenantCreate) -> Result<(), Failure> {
    let directory = fleet.directory();
    let shared = directory
        .data_shards()
        .filter(|it| directory.tenants_on(it.id).all(|other| !other.is_dedicated))
        .count();
    let (shards, dedicated) = match (args.shards, directory.tenant(id)) {
        (Some(shards), _) => (shards, args.dedicated),
        (None, Some(tenant)) => (tenant.shards.len() as u32, tenant.is_dedicated),
        (None, None) => (shared.clamp(1, TENANT_SHARDS_DEFAULT) as u32, false),
    };
    fleet.change(&Action::TenantCreate { tenant: id.0, name: args.name.clone(), shards, dedicated })?;
    Ok(())
}

/// Gives the operator's configuration a table for the tenant, with a new private key.
fn make_key(path: &Path, id: TenantId, name: &str) -> Result<Option<Tenant>, Failure> {
    let file = format!("{name}.token.key");
    let key = path.with_file_name(&file);
    let tables = format!(
        "\n[tenants.{name}]\nid = {}\n\n[tenants.{name}.keys.main]\nalgorithm = \"EdDSA\"\nkey_file = \"{file}\"\n\
         server_tokens = true\n",
        id.0
    );
    ensure_key(&key).and_then(|_| Ok(init::append(path, &tables)?)).map_err(|error| {
        let cause = format!(
            "{error}: add [tenants.{name}] with id = {} and a key yourself, and repeat the command",
            id.0
        );
        numbered(ErrorCode::CannotCreate, cause)
    })?;
    println!(
        "{} signs the tokens of {name}: give it to that tenant's backend, and to no node",
        key.display()
    );
    Ok(find(&Config::load(path, &Overrides::from_process(Vec::new()))?, name))
}

pub(crate) fn update(fleet: &mut Fleet, args: &TenantUpdate, is_confirmed: bool) -> Result<(), Failure> {
    roster::require_extended(fleet)?;
    check_tenants(&fleet.config, None, fleet.directory())?;
    let name = printable(&args.name);
    let tenant = find(&fleet.config, &args.name).ok_or_else(|| {
        let cause = format!(
            "expected a table [tenants.{name}] in this configuration: `tigerctl config show` prints it"
        );
        Origin::Flag.error(ErrorCode::TenantUnknown, cause)
    })?;
    let lacking = lacking(fleet, &tenant)?;
    if lacking > 0 && !is_confirmed {
        terminal::confirm(&format!(
            "This file lacks {lacking} of the keys of tenant {name}. Refuse their tokens?"
        ))?;
    }
    set_keys(fleet, &tenant)?;
    roster::report_standby(fleet);
    Ok(roster::await_adoption(fleet, *args.wait.timeout)?)
}

/// The number of the directory's keys that a tenant's table does not have.
pub(super) fn lacking(fleet: &Fleet, tenant: &Tenant) -> Result<usize, Failure> {
    let (ours, held) = (tenant.public_part()?.digests, fleet.directory().roster.tenants.get(&tenant.id));
    Ok(held.map_or(0, |held| held.digests.iter().filter(|digest| !ours.contains(digest)).count()))
}

pub(super) fn set_keys(fleet: &mut Fleet, tenant: &Tenant) -> Result<(), Failure> {
    hazards::check_tenant(&fleet.config, tenant)?;
    let (name, part) = (&tenant.name, tenant.public_part()?);
    fleet.change(&Action::TenantKeys { tenant: tenant.id.0, name: name.clone(), settings: part.settings })?;
    println!("tenant {name} is in the directory, keys: {}", part.digests.len());
    if tenant.needs_files() {
        println!(
            "its HS256 secrets, keys with a ca_file, static tokens and webhooks apply only from an edge's own file"
        );
    }
    Ok(())
}
