//! Measures acknowledged messages per second, through one client.
//!
//! `TIGERCHAT_TOKEN=demo:ada throughput URL [ROOMS] [PIPELINE] [SECONDS] [OUTBOX-FILE]`

use std::collections::VecDeque;
use std::error::Error;
use std::time::{Duration, Instant};

use tigerchat_client::{Client, Commands, FileStore};
use tokio::task::JoinSet;

/// With its quotes, a body has 100 bytes.
const TEXT_LEN: usize = 98;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let url = arguments.next().ok_or("usage: throughput URL [ROOMS] [PIPELINE] [SECONDS] [OUTBOX-FILE]")?;
    let mut number = |default: usize| arguments.next().map_or(Ok(default), |text| text.parse());
    let (rooms, pipeline, seconds) = (number(64)?, number(1)?, number(5)?);
    let token =
        std::env::var("TIGERCHAT_TOKEN").map_err(|_| "set TIGERCHAT_TOKEN, for example to demo:ada")?;
    let mut builder = Client::builder([url]).token(token).pipeline(pipeline).outbox_max(usize::MAX);
    if let Some(path) = arguments.next() {
        builder = builder.outbox(FileStore::open(path)?);
    }
    let client = builder.connect().await?;
    let rooms: Vec<String> = (0..rooms).map(|number| format!("throughput-{number}")).collect();
    for room in &rooms {
        client.room_open(room).await?;
    }

    let (began, mut tasks) = (Instant::now(), JoinSet::new());
    let end = began + Duration::from_secs(seconds as u64);
    for room in &rooms {
        tasks.spawn(fill(client.clone(), room.clone(), pipeline, end));
    }
    let messages = tasks.join_all().await.into_iter().sum::<Result<u64, _>>()?;
    let rate = messages as f64 / began.elapsed().as_secs_f64();
    println!("{rate:.0} messages/s in {} rooms, with up to {pipeline} in flight to each", rooms.len());
    Ok(())
}

/// Keeps one more message queued than can be in flight, and returns the number that was acknowledged.
async fn fill(client: Client, room: String, pipeline: usize, end: Instant) -> tigerchat_client::Result<u64> {
    let (text, mut queued, mut acknowledged) = ("x".repeat(TEXT_LEN), VecDeque::new(), 0);
    loop {
        while queued.len() <= pipeline && Instant::now() < end {
            queued.push_back(client.publish(&room, &text));
        }
        let Some(oldest) = queued.pop_front() else { return Ok(acknowledged) };
        oldest.await?;
        acknowledged += 1;
    }
}
