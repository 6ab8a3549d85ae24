//! The arguments of `tigerchat chat`.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct Chat {
    /// The room to enter. It is created if it does not exist.
    #[arg(default_value = "general")]
    pub room: String,
    /// An edge, such as `wss://chat.example.com`; repeat it to fail over between several.
    #[arg(long, value_name = "URL", default_value = "ws://localhost:7878")]
    pub edge: Vec<String>,
    /// The file with the token, which is read again before the token expires [default: the variable TIGERCHAT_TOKEN].
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Trust the certificate authorities in this PEM file in place of the public ones.
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Begin with this many earlier entries, at most 200.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(..=200))]
    pub last: u32,
    /// Begin after this sequence number; 0 shows the whole history.
    #[arg(long, value_name = "SEQ", conflicts_with = "last")]
    pub since: Option<u64>,
    /// Keep unsent messages in this file, and send those that an earlier run left there.
    #[arg(long, value_name = "FILE")]
    pub outbox: Option<PathBuf>,
    /// Verify the room's hash chain. It covers the tenant's id, which is 1 for the default tenant.
    #[arg(long, value_name = "TENANT-ID")]
    pub verify: Option<u32>,
    /// Keep printing entries after the end of the input.
    #[arg(long)]
    pub follow: bool,
    /// Read and write one JSON object per line.
    #[arg(long)]
    pub json: bool,
}
