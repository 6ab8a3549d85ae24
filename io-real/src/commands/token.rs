//! `tigerchat token`, and the tokens file that edges read.

use std::path::Path;

use tigerchat_core::edge::TokenEntry;
use tigerchat_core::wire::entry::Digest;

use crate::cli::{self, parse};
use crate::server::launch;

pub fn read_tokens(path: &Path) -> Result<Vec<TokenEntry>, String> {
    let text = std::fs::read_to_string(path).map_err(|error| {
        format!(
            "{}: expected a tokens file: {error}: `tigerchat token USER` prints a line for it",
            path.display()
        )
    })?;
    parse::parse_tokens(&text).map_err(|(line, expected)| format!("{}:{line}: {expected}", path.display()))
}

pub fn run(args: &cli::Token) -> Result<(), String> {
    if !tigerchat_core::chat::is_user_name(&args.user) {
        return Err(format!(
            "expected a user name of 1 to 64 printable characters without spaces, found {:?}",
            args.user
        ));
    }
    let secret: [u8; 24] = launch::entropy();
    let token: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    println!("token  {token}");
    println!("line   {} {}", args.user, Digest::of(token.as_bytes()));
    println!();
    println!(
        "Give the token to the user, and add the line to the edge's tokens file. The token is not kept anywhere."
    );
    Ok(())
}
