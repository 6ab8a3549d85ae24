//! `tigerchat token`: creates a static or a signed token.

use data_encoding::HEXLOWER;
use tigerchat_core::chat::check_new_user_name;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::wire::entry::Digest;
use tigerchat_node::static_tokens::append;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::error::{Failure, numbered};
use tigerchat_runtime::input::tokens_file::{Invalid, check_user};

#[derive(Debug, thiserror::Error)]
#[error("{}", numbered(ErrorCode::TokensInvalid, format_args!("{cause}, found {user:?}")))]
struct InvalidUser {
    user: String,
    cause: Invalid,
}

pub(crate) fn run(args: &crate::cli::Token) -> Result<(), Failure> {
    if let Some(config) = &args.signed.config {
        return super::mint::run(args, config);
    }
    let user = &args.user;
    let checked = check_user(user).and_then(|()| check_new_user_name(user).map_err(Invalid::NewName));
    checked.map_err(|cause| InvalidUser { user: user.clone(), cause })?;
    let token = HEXLOWER.encode(&entropy::<24>());
    let line = format!("{user} {}", Digest::of(token.as_bytes()));
    append(&args.append_to, &line)?;
    println!("token  {token}");
    println!("line   {line}");
    println!();
    if args.append_to.is_empty() {
        println!(
            "Give the token to the user, and add the line to the edge's tokens file. The token is not kept anywhere."
        );
        return Ok(());
    }
    for path in &args.append_to {
        println!("Added the line to {}.", path.display());
    }
    println!("Running nodes read their tokens file again on SIGHUP.");
    println!("Give the token to the user. It is not kept anywhere.");
    Ok(())
}
