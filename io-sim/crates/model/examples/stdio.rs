//! The model for a driver in another language, which exchanges one line of JSON with it for each event.
//!
//! The first line is the setup: `seed`, `calls`, `methods`, `stateless`, `typed`, `restricts_immutable`,
//! `restricts_device_removal` and `attachments`. Each further
//! line has `now`, and perhaps a `client` with `opened`, `closed` or `received`. The answer has `steps`, `done`, `unsettled` and
//! `violation`. Once it is done, it also has `covered`. A token is the JSON text of its claims, which the driver signs.

use std::error::Error;
use std::io::{self, Write as _};
use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_model::{AttachmentRules, Setup, Step, Workload};

fn main() -> Result<(), Box<dyn Error>> {
    let mut lines = io::stdin().lines();
    let first: Value = serde_json::from_str(&lines.next().ok_or("expected the setup")??)?;
    let mut workload = Workload::new(setup(&first)?, first["seed"].as_u64().unwrap_or(0), Value::to_string);
    workload.calm_down();
    for line in lines {
        let event: Value = serde_json::from_str(&line?)?;
        let now = event["now"].as_u64().ok_or("expected `now`")?;
        match event["client"].as_u64().map(|client| client as usize) {
            Some(client) if event["opened"] == true => workload.opened(client, now),
            Some(client) if event["closed"] == true => workload.closed(client, now),
            Some(client) => workload.received(client, &event["received"], now),
            None => {}
        }
        let violation = workload.tick(now).err().map(|violation| violation.to_string());
        let steps = std::iter::from_fn(|| workload.next_step()).map(|(client, step)| match step {
            Step::Open => json!({"client": client, "open": true}),
            Step::Close => json!({"client": client, "close": true}),
            Step::Send(frame) => json!({"client": client, "send": frame}),
        });
        let mut answer = json!({"steps": steps.collect::<Value>(), "violation": violation});
        if workload.has_made_calls() {
            answer["done"] = true.into();
            answer["unsettled"] =
                workload.check_settled().err().map(|violation| violation.to_string()).into();
            answer["covered"] = workload.covered().collect();
        }
        writeln!(io::stdout(), "{answer}")?;
    }
    Ok(())
}

fn setup(given: &Value) -> Result<Setup, Box<dyn Error>> {
    let leak = |name: String| &*name.leak();
    let methods: Vec<(String, Vec<String>)> = serde_json::from_value(given["methods"].clone())?;
    let row = |(name, members): (String, Vec<String>)| {
        (leak(name), &*Vec::leak(members.into_iter().map(leak).collect()))
    };
    let mut setup = Setup::default();
    setup.methods = methods.into_iter().map(row).collect();
    setup.calls = serde_json::from_value(given["calls"].clone())?;
    setup.stateless = serde_json::from_value(given["stateless"].clone())?;
    setup.typed = serde_json::from_value(given["typed"].clone())?;
    setup.restricts_immutable = given["restricts_immutable"] == true;
    setup.restricts_device_removal = given["restricts_device_removal"] == true;
    setup.attachments = given["attachments"].as_u64().map(|size| AttachmentRules {
        size,
        types: "image/",
        tenant_bytes: 20 * size,
        user_bytes: 8 * size,
        unused: Duration::from_secs(86_400),
    });
    setup.deletes_at_end = true;
    setup.skew = Some(Duration::from_millis(100));
    Ok(setup)
}
