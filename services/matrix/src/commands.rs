//! `tigerchat-matrix link`, `status`, `settle` and `unlink`.

use std::path::Path;
use std::time::Duration;

use tigerchat_matrix_core::{Code, LinkStatus, Owed};
use tigerchat_service::{Result, report};
use tokio::time::{Instant, sleep};

use crate::config::data_folder;
use crate::control::{Order, Status, ask};

const UNLINK_WAIT: Duration = Duration::from_secs(20);
const START_WAIT: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum OnExpiry {
    Keep,
    Redact,
}

#[derive(Debug, clap::Args)]
pub(crate) struct LinkArguments {
    room: String,
    /// An existing Matrix room, such as '#lobby:example.org' [default: create one]
    #[arg(long, value_name = "ALIAS-OR-ID")]
    to: Option<String>,
    /// What becomes of a message in Matrix once it has expired here [default: as before, or keep]
    #[arg(long, value_name = "ACTION")]
    on_expiry: Option<OnExpiry>,
    /// A server that is in the existing room, for an id that your homeserver does not know
    #[arg(long, value_name = "SERVER", requires = "to")]
    via: Option<ruma::OwnedServerName>,
    /// The Matrix user who administers the created room, or `none` [default: as before]
    #[arg(long, value_name = "USER-ID", conflicts_with = "to")]
    admin: Option<String>,
}

/// Matrix ids and errors come from other servers, and could control a terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars().map(|it| if it.is_control() { it.escape_default().to_string() } else { it.into() }).collect()
}

pub(crate) async fn link(config: &Path, arguments: LinkArguments) -> Result<()> {
    let LinkArguments { room, to, on_expiry, via, admin } = arguments;
    if admin.as_deref().is_some_and(|it| it != "none" && ruma::UserId::parse(it).is_err()) {
        let expected = "--admin: expected `none`, or a user's id such as @bob:example.org";
        return Err(crate::error(Code::AdminUnfit.failure(expected)));
    }

    let is_adopted = to.is_some();
    if to.as_deref().is_some_and(|it| ruma::RoomOrAliasId::parse(it).is_err()) {
        let expected = "--to: expected an alias or an id in single quotes, such as '#lobby:example.org'";
        return Err(crate::error(Code::MatrixRoomUnfit.failure(expected)));
    }
    let data = data_folder(config)?;
    await_start(&data).await;
    let status = ask(&data, &Order::Link { room: room.clone(), to, via: via.map(String::from) }).await?;
    if admin.is_some() {
        ask(&data, &Order::Admin { room: room.clone(), user: admin.filter(|it| it != "none") }).await?;
    }
    if let Some(action) = on_expiry {
        ask(&data, &Order::Expiry { room: room.clone(), redacts: action == OnExpiry::Redact }).await?;
    }
    for link in status.links.iter().filter(|it| it.room == room && it.state != "unlinking") {
        report!("{room} is linked to {} ({})", printable(&link.address), printable(&link.matrix_room));
        if let Some(error) = &link.error {
            report!("The link is blocked, and is tried again now: {}", printable(&error.to_string()));
        }
        let access = match link.private {
            true => {
                "A Matrix user is invited when you add their id, such as @bob:example.net, with member_set."
            }
            false if is_adopted => {
                "Its users can read and write here. Its own power levels also hold for your users."
            }
            false => "Anyone on any homeserver can join, read and write.",
        };
        report!(
            "{access}\nOther servers keep their own copies. They may ignore erasures, and retention reaches them only with --on-expiry redact."
        );
    }
    Ok(())
}

/// A script may have started the bridge just now.
async fn await_start(data: &Path) {
    let deadline = Instant::now() + START_WAIT;
    while Instant::now() < deadline && ask(data, &Order::Status).await.is_err() {
        sleep(POLL).await;
    }
}

pub(crate) async fn unlink(config: &Path, room: String, abandons: bool) -> Result<()> {
    let (data, deadline) = (data_folder(config)?, Instant::now() + UNLINK_WAIT);
    let order =
        if abandons { Order::Abandon { room: room.clone() } } else { Order::Unlink { room: room.clone() } };
    let mut status = ask(&data, &order).await?;
    let is_left = |status: &Status| status.links.iter().any(|it| it.room == room && it.state == "unlinking");
    while is_left(&status) && status.problems.is_empty() && Instant::now() < deadline {
        sleep(POLL).await;
        status = ask(&data, &Order::Status).await?;
    }
    report!("{room} is unlinked");
    if is_left(&status) {
        report!(
            "The bridge has yet to leave the Matrix room. It does so once nothing is owed: see `status`."
        );
        print_owed(&status.owed);
    }
    Ok(())
}

pub(crate) async fn settle(config: &Path, room: String, expired: OnExpiry) -> Result<()> {
    let order = Order::Settle { room: room.clone(), redacts: expired == OnExpiry::Redact };
    ask(&data_folder(config)?, &order).await?;
    match expired {
        OnExpiry::Keep => report!("The expired messages of {room} stay in Matrix."),
        OnExpiry::Redact => report!(
            "The expired messages of {room} are being redacted. `status` shows the gap until that is done."
        ),
    }
    Ok(())
}

pub(crate) async fn status(config: &Path, is_json: bool) -> Result<()> {
    let status = ask(&data_folder(config)?, &Order::Status).await?;
    if is_json {
        report!("{}", serde_json::to_string(&status).expect("it is plain data"));
        return Ok(());
    }
    status.problems.iter().for_each(|problem| report!("not ready: {}", printable(problem)));
    print_owed(&status.owed);
    if status.links.is_empty() {
        report!("no room is linked");
        return Ok(());
    }
    let head =
        ["room", "Matrix room", "state", "to Matrix", "from Matrix", "lag", "last error"].map(String::from);
    let rows = Vec::from_iter([head].into_iter().chain(status.links.iter().map(cells)));
    for row in &rows {
        let width = |column: usize| rows.iter().map(|it| it[column].chars().count()).max().unwrap_or(0);
        let line: String =
            row.iter().enumerate().map(|(at, cell)| format!("{cell:0$}  ", width(at))).collect();
        report!("{}", line.trim_end());
    }
    Ok(())
}

fn print_owed(owed: &Owed) {
    for (room, count) in &owed.redactions {
        report!("owed: redactions for {room}: {count}");
    }
    for room in &owed.gaps {
        report!(
            "owed: erasures for {room} may have expired unread: run `settle {room} --expired redact` or `--expired keep`"
        );
    }
    for (what, count) in [("deleted users", owed.users), ("files to delete", owed.files)] {
        if count > 0 {
            report!("owed: {what}: {count}");
        }
    }
    if let Some(error) = &owed.error {
        report!("owed: {}", printable(&error.to_string()));
    }
}

fn cells(link: &LinkStatus) -> [String; 7] {
    let error = link.error.as_ref().or(link.last_error.as_ref());
    [
        link.room.clone(),
        printable(&link.address),
        link.state.clone(),
        link.entries_behind.to_string(),
        link.events_behind.to_string(),
        format!("{:.1} s", link.lag_ms as f64 / 1000.0),
        error.map(|it| printable(&it.to_string())).unwrap_or_default(),
    ]
}
