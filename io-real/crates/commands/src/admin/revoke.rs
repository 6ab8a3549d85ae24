//! `tigerctl revoke`: voids signed tokens, as a server token can. A tenant's revocations are on its first shard.

use tigerchat_core::edge::TOKEN_LIFETIME_MAX;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::wire::chat::{Outcome, SHORT_NAME_MAX, USER_NAME_MAX};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::rooms::{Action, Context, RoomCommand, STRICT_RELEASE, Subject};
use tigerchat_runtime::error::Failure;

use super::{AdminError, Cluster, Operator, tenant_id};
use crate::cli::{self, ctl};

/// How long a revocation outlives the tokens that it covers, for clocks that differ. Edges use the same margin.
const MARGIN_S: u32 = 60;
const KEEP_S: u32 = TOKEN_LIFETIME_MAX.as_secs() as u32 + MARGIN_S;

pub(crate) fn run(shard: &cli::Shard, args: &ctl::Revoke) -> Result<(), Failure> {
    let (tenant, user) = (tenant_id(shard, &args.tenant)?, args.user.as_deref().unwrap_or_default());
    if user.len() > USER_NAME_MAX {
        return Err(AdminError::Refused(ErrorCode::UserNameInvalid).into());
    }
    let action = Action::Revoke(Subject { tenant, room: "", user }, KEEP_S);
    let mut commands = Vec::new();
    let command = RoomCommand { context: Context { is_admin: true, ..Context::default() }, action };
    command.encode(&mut commands).expect("the name is short");
    let cluster = Cluster::new(shard)?;
    let mut operator = Operator::new(cluster.select(cluster.shards_of(tenant)?[0])?);
    operator.require_rooms_release()?;
    if user.len() > SHORT_NAME_MAX && operator.current()?.release < STRICT_RELEASE {
        return Err(AdminError::Refused(ErrorCode::UpgradePending).into());
    }
    let op = operator.until_answered(AdminError::Refused, |operator, session| {
        let reply = operator.request(session, RequestKind::Commands, &commands)?;
        let outcome = Outcome::decode(&mut Reader::new(reply.body())).map_err(|_| AdminError::Malformed)?;
        Ok(outcome.error.map_or(Ok(outcome.op), Err))
    })?;
    let whose = args.user.as_deref().unwrap_or("all users");
    println!("the signed tokens of {whose} in tenant {} are revoked as of op {op}", args.tenant);
    println!("static tokens stay valid until they are removed from the tokens files");
    Ok(())
}
