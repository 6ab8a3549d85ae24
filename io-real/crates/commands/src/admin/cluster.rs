//! The cluster that an operator command talks to: the addresses of one shard's replicas, and the key that opens links to them.

use std::io;
use std::sync::Arc;
use std::time::Duration;
use std::time::Instant;

use litemap::LiteMap;
use tigerchat_core::directory::{Directory, Placed};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order::Collect as _;
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::types::{Address, ClusterId, ReplicaId, ShardId, TenantId};
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};
use tigerchat_node::audit::statement::Action;
use tigerchat_node::config::nodes::Node;
use tigerchat_node::config::{Config, Origin, Overrides, tenants};
use tigerchat_node::control::client::{Remote, learn_directory, learn_nodes};
use tigerchat_node::control::configuration::check_tenants;
use tigerchat_node::control::frames::{Needs, needs};
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::input::parse;
use tigerchat_runtime::net::client::Client;
use tigerchat_runtime::net::dialer::Target;
use tigerchat_runtime::net::error::LinkError;
use tigerchat_runtime::net::tls::Credentials;
use tigerchat_server::startup;

use super::{AdminError, IO};
use crate::cli;

#[derive(Clone, Debug)]
pub(super) struct Cluster {
    pub(super) id: ClusterId,
    /// The shard that the command is for, and its replicas.
    pub(super) shard: ShardId,
    pub(super) replicas: LiteMap<ReplicaId, Target>,
    pub(super) mirrors: LiteMap<ReplicaId, Target>,
    /// Absent for plain links.
    pub(super) credentials: Option<Arc<Credentials>>,
    /// The nodes and the directory, if the cluster has one.
    pub(super) placement: Option<Arc<(Config, Arc<Directory>)>>,
}

/// The tenant that `--tenant` names. An id need not be in the configuration, because data outlives a removed tenant.
pub(crate) fn tenant_id(args: &cli::Shard, tenant: &str) -> Result<TenantId, Failure> {
    match (tenant.parse(), &args.config) {
        (Ok(id), _) => Ok(TenantId(id)),
        (_, Some(path)) => {
            let overrides = Overrides::from_process(Vec::new());
            let mut config = Config::load(path, &overrides)?;
            if tenant != tenants::DEFAULT
                && let Some(mut credentials) = config.credentials(&overrides)?
            {
                let log = learn_directory(&mut config, &mut credentials);
                check_tenants(&config, Some(&credentials), log.directory())?;
            }
            Ok(config.tenant(tenant)?.id)
        }
        _ if tenant == tenants::DEFAULT => Ok(TenantId(1)),
        _ => {
            let cause =
                format!("--tenant: expected an id, or a name together with --config, found {tenant:?}");
            Err(Origin::Flag.error(ErrorCode::TenantUnknown, cause).into())
        }
    }
}

impl Cluster {
    /// The cluster with its first shard selected.
    pub(super) fn new(args: &cli::Shard) -> Result<Self, Failure> {
        let Some(path) = &args.config else {
            let replicas = startup::plain_targets(&args.replicas)?.into_iter().collect_lite_map();
            let id = parse::parse_cluster(args.cluster.as_deref().expect("required without --config"))?;
            return Ok(Self {
                id,
                shard: FIRST_SHARD,
                replicas,
                mirrors: LiteMap::new(),
                credentials: None,
                placement: None,
            });
        };
        let overrides = Overrides::from_process(Vec::new());
        let mut config = Config::load(path, &overrides)?;
        let mut credentials = config.credentials(&overrides)?;
        if credentials.is_some() && !config.node.operator {
            let cause = format!(
                "operator commands need a key with the role \"operator\", which node {} lacks: use operator/tigerchat.toml",
                config.node.name
            );
            return Err(config.node.origin.error(ErrorCode::PeerRole, cause).into());
        }
        let log = if let Some(credentials) = &mut credentials {
            learn_nodes(&mut config, credentials)
        } else {
            // Plain links have no control channel, but a node's own configuration leads to its copy.
            let log = config.read_directory();
            config.adopt(log.directory());
            log
        };
        let target = |node: &Node| Some((node.replica?, target(node, FIRST_SHARD, node.replica?)?));
        let (id, replicas) = (config.cluster, config.nodes.iter().filter_map(target).collect_lite_map());
        let placement = log.directory().exists().then(|| Arc::new((config, log.directory().clone())));
        Ok(Self { id, shard: FIRST_SHARD, replicas, mirrors: LiteMap::new(), credentials, placement }
            .select(FIRST_SHARD)?)
    }

    pub(super) fn has_directory(&self) -> bool {
        self.placement.is_some()
    }

    /// The name of the region that a promotion has given up. Its mirrors do not run.
    pub(super) fn lost_region(&self) -> Option<String> {
        let (_, directory) = self.placement.as_deref()?;
        directory.standby().filter(|it| it.lost.is_some()).map(|it| it.name.clone())
    }

    /// The same cluster with another shard selected.
    pub(super) fn select(&self, shard: ShardId) -> Result<Self, AdminError> {
        let Some((config, directory)) = self.placement.as_deref() else {
            return if shard == FIRST_SHARD {
                Ok(self.clone())
            } else {
                Err(AdminError::Refused(ErrorCode::NoDirectory))
            };
        };
        let placed = &directory.shards.get(&shard).ok_or(AdminError::NoShard(shard))?.replicas;
        let host = |placed: &Placed| {
            let node = config.nodes.iter().find(|node| node.id() == Some(placed.node))?;
            Some((placed.id, target(node, shard, placed.id)?))
        };
        // A node may answer as the replicas that the directory places on it.
        let trusted = |node: &Node| {
            let (mut trusted, here) = (
                node.trusted(),
                placed.iter().chain(directory.mirrors_of(shard)).filter(|it| node.id() == Some(it.node)),
            );
            trusted.grant.replicas = here.map(|placed| (shard, placed.id)).collect();
            trusted
        };
        let nodes = config.nodes.iter().map(trusted).collect();
        let credentials =
            self.credentials.as_ref().map(|credentials| Arc::new(credentials.with_nodes(nodes)));
        let [replicas, mirrors] =
            [placed, directory.mirrors_of(shard)].map(|all| all.iter().filter_map(host).collect_lite_map());
        Ok(Self { shard, replicas, mirrors, credentials, ..self.clone() })
    }

    pub(super) fn shard_of(&self, tenant: TenantId, room: &str) -> Result<ShardId, AdminError> {
        let Some((_, directory)) = self.placement.as_deref() else { return Ok(FIRST_SHARD) };
        directory.shard_map().shard_of(tenant, room).ok_or(AdminError::Unplaced(tenant.0))
    }

    /// Waits until no split has a second copy of this shard's rooms.
    pub(super) fn await_split(&mut self) {
        for round in 0_u64.. {
            self.refresh();
            let open = self.placement.as_deref().and_then(|(_, directory)| directory.open_split());
            if open.is_none_or(|it| ![it.split.from, it.split.to].contains(&self.shard)) {
                return;
            }
            if round == 0 {
                println!(
                    "waiting for a split, which has further copies: `tigerctl rebalance` shows its progress"
                );
            }
            std::thread::sleep(Duration::from_millis(500));
        }
    }

    /// A tenant's shards. The first has its revocations.
    pub(super) fn shards_of(&self, tenant: TenantId) -> Result<Vec<ShardId>, AdminError> {
        let Some((_, directory)) = self.placement.as_deref() else { return Ok(vec![FIRST_SHARD]) };
        let shards = directory.shard_map().shards_of(tenant).to_vec();
        if shards.is_empty() { Err(AdminError::Unplaced(tenant.0)) } else { Ok(shards) }
    }

    /// Fetches the directory again, because the shard's replicas may have moved.
    pub(super) fn refresh(&mut self) {
        let Some(((config, known), credentials)) = self.placement.as_deref().zip(self.credentials.as_ref())
        else {
            return;
        };
        let (mut config, mut credentials) = (config.clone(), Arc::clone(credentials));
        let directory = learn_directory(&mut config, &mut credentials).directory().clone();
        if directory.version > known.version
            && let Ok(moved) =
                (Self { placement: Some(Arc::new((config, directory))), ..self.clone() }).select(self.shard)
        {
            *self = moved;
        }
    }

    /// On plain links, adds the members that joined with a loopback address. Other links need a configured key.
    pub(super) fn learn(&mut self, members: &Members) {
        for member in members.list().iter().filter(|_| self.credentials.is_none()) {
            if let Some(target) = Target::of_member(self.shard, member) {
                self.replicas.entry(member.id).or_insert(target);
            }
        }
    }

    pub(super) fn header(&self, command: Command) -> FrameHeader {
        FrameHeader::new(command, self.id, self.shard)
    }

    pub(super) fn address(&self, replica: ReplicaId) -> Address {
        Address::Replica { shard: self.shard, replica }
    }

    pub(super) fn connect(&self, replica: ReplicaId) -> Result<Client, LinkError> {
        let unknown = || io::Error::other(format!("the address of replica {} is not known", replica.0));
        Client::connect(
            self.replicas.get(&replica).or(self.mirrors.get(&replica)).ok_or_else(unknown)?,
            self.credentials.as_ref(),
            IO,
        )
    }

    /// Has the replica's node check and record an action, after which it admits the action's frames.
    pub(super) fn permit(&self, replica: ReplicaId, action: Action) -> Result<(), LinkError> {
        let Some((target, credentials)) = self.replicas.get(&replica).zip(self.credentials.as_ref()) else {
            return Ok(());
        };
        let shard = self.has_directory().then_some(self.shard);
        Remote::new(&target.node, &target.endpoint, credentials).act_on(shard, action, drop)
    }

    /// Sends one question over a link of its own, and waits for the answer.
    pub(super) fn call(
        &self,
        replica: ReplicaId,
        mut header: FrameHeader,
        payload: &[u8],
        answer: Command,
    ) -> Result<Frame, LinkError> {
        const QUESTION: u128 = 1;
        if let Needs::Permit(action) = needs(&header, payload) {
            self.permit(replica, action)?;
        }
        let mut client = self.connect(replica)?;
        header.set_question_id(QUESTION);
        client.send(self.address(replica), header, payload)?;
        let deadline = Instant::now() + IO;
        loop {
            let frame = client.receive(deadline)?;
            if frame.header.command() == answer && frame.header.question_id() == QUESTION {
                return Ok(frame);
            }
        }
    }
}

fn target(node: &Node, shard: ShardId, replica: ReplicaId) -> Option<Target> {
    let replicas = vec![Address::Replica { shard, replica }];
    Some(Target { node: node.name.clone(), endpoint: node.address.clone()?, replicas })
}
