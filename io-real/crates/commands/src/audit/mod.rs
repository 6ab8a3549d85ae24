//! `tigerchat audit`: copies the nodes' audit logs, and reports on them.

mod check;
mod fetch;
mod report;

use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;

use tigerchat_runtime::error::Failure;

use self::check::check;
use self::fetch::fetch;
pub(crate) use self::fetch::save_log;
use super::ctl::fleet::{Fleet, FleetError};
use crate::cli::audit::AuditCommand;

pub(crate) fn run(config: &Path, command: &AuditCommand) -> Result<ExitCode, Failure> {
    match command {
        AuditCommand::Verify(args) => Ok(check(config, args).unwrap_or_else(|error| {
            let _ = writeln!(io::stderr(), "tigerchat: cannot verify the audit logs: {error}");
            ExitCode::from(2)
        })),
        AuditCommand::Fetch { dir } => {
            let mut fleet = Fleet::load(config)?;
            // The archive may be checked when the cluster is gone.
            fleet.learn_keys();
            let errors = fetch(&mut fleet, dir, &|_| true);
            let (all, dir) = (fleet.remotes.len(), dir.display());
            println!("copied the audit logs of {} of {all} nodes to {dir}", all - errors.len());
            if errors.is_empty() { Ok(ExitCode::SUCCESS) } else { Err(FleetError::Several(errors).into()) }
        }
    }
}
