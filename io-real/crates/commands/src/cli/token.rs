//! The arguments of `tigerchat token`.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct Token {
    /// The user that the token authenticates.
    pub user: String,
    /// Append the line to these existing tokens files. If one of them is invalid, none is changed.
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with = "Signed")]
    pub append_to: Vec<PathBuf>,
    #[command(flatten)]
    pub signed: Signed,
}

/// The options of a signed token.
#[derive(Debug, Args)]
pub(crate) struct Signed {
    /// Print only a signed token (JWT), made with a key of this configuration. It expires, and needs no tokens file.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The user's tenant [default: default].
    #[arg(long, requires = "config")]
    pub tenant: Option<String>,
    /// How long the token is valid, such as 15m [default: 1h, or the key's max_lifetime if that is shorter].
    #[arg(long, requires = "config")]
    pub lifetime: Option<humantime::Duration>,
    /// Limit the token to these rights (read, write, manage), as in 'team.*=read,write'; repeat it for more patterns.
    #[arg(long, value_name = "PATTERN=RIGHTS", requires = "config")]
    pub cap: Vec<String>,
    /// Make a server token, which may act as any user of the tenant and administer its rooms.
    #[arg(long, requires = "config")]
    pub server: bool,
    /// Make a server token for a relay, which may also import and export global rooms.
    #[arg(long, requires = "config")]
    pub relay: bool,
    /// The name of the tenant's key to sign with [default: the first that can sign].
    #[arg(long, value_name = "NAME", requires = "config")]
    pub key: Option<String>,
}
