//! The cluster that an operator command talks to: its replicas' addresses, and the key that opens links to them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::types::{ClusterId, ReplicaId, TenantId};
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};

use super::IO;
use crate::cli::{self, parse};
use crate::commands::Failure;
use crate::config::{Config, Origin, Overrides, tenants};
use crate::net::client::Client;
use crate::net::dialer::Target;
use crate::net::error::LinkError;
use crate::net::tls::Credentials;
use crate::server::audit::statement::Action;
use crate::server::control::client::{Remote, learn_replica_ids};
use crate::server::control::frames::{Needs, needs};
use crate::server::startup;
use crate::server::{SHARD, replica_address};

#[derive(Clone, Debug)]
pub(super) struct Cluster {
    pub(super) id: ClusterId,
    pub(super) replicas: BTreeMap<ReplicaId, Target>,
    /// Absent for plain links.
    pub(super) credentials: Option<Arc<Credentials>>,
}

/// The tenant that `--tenant` names. An id need not be in the configuration, because data outlives a removed tenant.
pub fn tenant_id(args: &cli::Shard, tenant: &str) -> Result<TenantId, Failure> {
    match (tenant.parse(), &args.config) {
        (Ok(id), _) => Ok(TenantId(id)),
        (_, Some(path)) => Ok(Config::load(path, &Overrides::from_process(Vec::new()))?.tenant(tenant)?.id),
        _ if tenant == tenants::DEFAULT => Ok(TenantId(1)),
        _ => {
            let cause =
                format!("--tenant: expected an id, or a name together with --config, found {tenant:?}");
            Err(Origin::Flag.error(ErrorCode::TenantUnknown, cause).into())
        }
    }
}

impl Cluster {
    pub(super) fn new(args: &cli::Shard) -> Result<Self, Failure> {
        let Some(path) = &args.config else {
            let replicas = startup::plain_targets(&args.replicas)?.into_iter().collect();
            let id = parse::parse_cluster(args.cluster.as_deref().expect("required without --config"))?;
            return Ok(Self { id, replicas, credentials: None });
        };
        let overrides = Overrides::from_process(Vec::new());
        let mut config = Config::load(path, &overrides)?;
        let credentials = config.credentials(&overrides)?;
        if credentials.is_some() && !config.node.operator {
            let cause = format!(
                "operator commands need a key with the role \"operator\", which node {} lacks: use operator/tigerchat.toml",
                config.node.name
            );
            return Err(config.node.origin.error(ErrorCode::PeerRole, cause).into());
        }
        credentials.iter().for_each(|credentials| learn_replica_ids(&mut config, credentials));
        let replicas = config.nodes.iter().filter_map(|node| node.replica.zip(node.target())).collect();
        Ok(Self { id: config.cluster, replicas, credentials })
    }

    /// On plain links, adds the members that joined with a loopback address. Other links need a configured key.
    pub(super) fn learn(&mut self, members: &Members) {
        for member in members.list().iter().filter(|_| self.credentials.is_none()) {
            if let Some(target) = Target::of_member(SHARD, member) {
                self.replicas.entry(member.id).or_insert(target);
            }
        }
    }

    pub(super) fn header(&self, command: Command) -> FrameHeader {
        FrameHeader::new(command, self.id, SHARD)
    }

    pub(super) fn connect(&self, replica: ReplicaId) -> Result<Client, LinkError> {
        let unknown = || io::Error::other(format!("the address of replica {} is not known", replica.0));
        Client::connect(self.replicas.get(&replica).ok_or_else(unknown)?, self.credentials.as_ref(), IO)
    }

    /// Has the replica's node check and record an action, after which it admits the action's frames.
    pub(super) fn permit(&self, replica: ReplicaId, action: Action) -> Result<(), LinkError> {
        let Some((target, credentials)) = self.replicas.get(&replica).zip(self.credentials.as_ref()) else {
            return Ok(());
        };
        Remote::new(&target.node, &target.endpoint, credentials).act(action, drop)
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
        client.send(replica_address(replica.0), header, payload)?;
        let deadline = Instant::now() + IO;
        loop {
            let frame = client.receive(deadline)?;
            if frame.header.command() == answer && frame.header.question_id() == QUESTION {
                return Ok(frame);
            }
        }
    }
}
