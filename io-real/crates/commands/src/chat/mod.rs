//! `tigerchat chat`: a terminal client on the Rust SDK.

mod conversation;
mod editor;
mod input;
pub(crate) mod json;
mod request;
mod screen;
mod text;

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use tigerchat_client::{Client, FileStore, State, TenantId};
use tigerchat_runtime::error::{Failure, FileError, cannot};
use tigerchat_runtime::net::endpoint;
use tokio::sync::Notify;

use self::conversation::Conversation;
use self::editor::{Editor, RawMode};
use self::screen::Screen;
use crate::cli::Chat;

const TOKEN_VARIABLE: &str = "TIGERCHAT_TOKEN";
/// How long the first connection may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the lines that were typed may still take after the user has quit.
const QUIT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
enum ChatError {
    #[error(
        "expected a token in {TOKEN_VARIABLE} or --token-file, found none; for `tigerchat dev`, set \
         {TOKEN_VARIABLE}=demo:YOUR-NAME"
    )]
    NoToken,
    #[error("{0}: expected a token on one line of text")]
    TokenFile(PathBuf),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{}", text::one_line(&.0.to_string()))]
    Client(#[from] tigerchat_client::Error),
    #[error("unconfirmed messages: {0}; they are kept for the next run only if this one had --outbox")]
    Unsent(usize),
}

pub(crate) fn run(args: &Chat) -> Result<ExitCode, Failure> {
    endpoint::use_builtin_name_services();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(chat(args));
    // A name lookup may still be blocked.
    runtime.shutdown_background();
    Ok(result?)
}

async fn chat(args: &Chat) -> Result<ExitCode, ChatError> {
    let client = connect(args).await?;
    let is_dumb = std::env::var_os("TERM").is_none_or(|name| name == "dumb");
    let is_interactive = !args.json && !is_dumb && io::stdin().is_terminal() && io::stdout().is_terminal();
    let raw_mode = is_interactive.then(RawMode::enter).transpose()?;
    let editor = is_interactive.then(Editor::default).map(Arc::new);
    let (screen, quit) = (Screen::new(args.json, editor.clone()), Arc::new(Notify::new()));
    let mut conversation = Conversation::new(&client, &screen, &quit);
    let result = tokio::select! {
        result = conversation.run(args, input::start(editor.clone(), quit.clone())) => result,
        () = async { quit.notified().await; tokio::time::sleep(QUIT_TIMEOUT).await } => Ok(ExitCode::SUCCESS),
        () = show_states(&client, &screen) => Ok(ExitCode::FAILURE),
    };
    editor.iter().for_each(|editor| editor.hide());
    drop(raw_mode);
    let unsent = client.pending_writes();
    client.close().await;
    match (result, unsent) {
        (Ok(_), 1..) => Err(ChatError::Unsent(unsent)),
        (result, _) => result,
    }
}

async fn connect(args: &Chat) -> Result<Client, ChatError> {
    let outbox = args.outbox.as_ref().map(FileStore::open).transpose()?;
    let mut builder = Client::bare_builder(args.edge.clone(), outbox).connect_timeout(CONNECT_TIMEOUT);
    if let Some(path) = args.token_file.clone() {
        read_token(&path)?;
        builder = builder.token_source(move || std::future::ready(read_token(&path)));
    } else {
        let token = std::env::var(TOKEN_VARIABLE).ok().filter(|token| !token.trim().is_empty());
        builder = builder.token(token.ok_or(ChatError::NoToken)?.trim());
    }
    if let Some(path) = &args.ca_file {
        builder = builder.root_certificates(std::fs::read(path).map_err(cannot("read", path))?);
    }
    if let Some(tenant) = args.verify {
        builder = builder.verify_chain(TenantId(tenant));
    }
    Ok(builder.connect().await?)
}

fn read_token(path: &Path) -> Result<String, ChatError> {
    let text = tigerchat_runtime::input::text::decode(&std::fs::read(path).map_err(cannot("read", path))?)
        .unwrap_or_default();
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        [token] => Ok(token.to_owned()),
        _ => Err(ChatError::TokenFile(path.into())),
    }
}

/// Shows each loss and return of the connection, but not every failed attempt in between.
async fn show_states(client: &Client, screen: &Screen) {
    let (mut states, mut was_connected) = (client.state(), false);
    loop {
        let state = states.borrow_and_update().clone();
        let is_connected = matches!(state, State::Connected(_));
        if std::mem::replace(&mut was_connected, is_connected) || is_connected {
            screen.state(&state);
        }
        if states.changed().await.is_err() {
            return;
        }
    }
}
