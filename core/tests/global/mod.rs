//! Global rooms on several test clusters. The tests carry the batches themselves, and so decide what arrives when.

mod convergence;
mod file_removal;
mod filling;
mod imports;
mod losses;
mod merging;
mod pages;
mod regions;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tigerchat_core::edge::Regions;
use tigerchat_core::types::RELEASE;

use crate::rooms::harness;
use crate::support::gateway::Harness;
use crate::support::users::{User, number};

const NAMES: [&str; 3] = ["eu", "us", "ap"];
const EU: usize = 0;
const US: usize = 1;
const AP: usize = 2;

struct Region {
    name: &'static str,
    harness: Harness,
    users: BTreeMap<String, User>,
    restores: u64,
}

impl Region {
    fn new(name: &'static str, harness: Harness) -> Self {
        Self::of_release(name, harness, RELEASE)
    }

    fn of_release(name: &'static str, mut harness: Harness, release: u32) -> Self {
        let is_upgraded = (0..100).any(|_| {
            harness.pass(20);
            harness.cluster.replica(0).machine().release() == release
        });
        assert!(is_upgraded);

        let mut region = Self { name, harness, users: BTreeMap::new(), restores: 0 };
        region.configure();
        region
    }

    fn configure(&mut self) {
        let peers: Vec<_> = NAMES.into_iter().filter(|it| *it != self.name).map(String::from).collect();
        self.harness.edge(0).set_regions(Some(Regions::new(self.name, &peers).unwrap()));
    }

    /// Sends a command for the room `world`, and repeats it while the shard waits for a checkpoint.
    fn call(&mut self, user: &str, method: &str, mut members: Value) -> Result<Value, Value> {
        let harness = &mut self.harness;
        let log_in = || {
            if user == "relay" {
                harness.log_in(0, "demo-relay:relay").unwrap()
            } else {
                harness.user(0, user)
            }
        };
        let user = self.users.entry(user.into()).or_insert_with(log_in);
        if !matches!(method, "changes" | "block" | "user_delete" | "user_deletion") {
            members.as_object_mut().unwrap().entry("room").or_insert("world".into());
        }
        if matches!(method, "history" | "members" | "room_info") {
            members["consistency"] = "linearizable".into();
        }
        for _ in 0..100 {
            harness.pass(1);
            match user.call(harness, method, members.clone()) {
                Err(error) if error["name"] == "too_many_erasures" || error["name"] == "overloaded" => {
                    harness.pass(20);
                }
                result => return result,
            }
        }
        panic!("{method} is delayed without end");
    }

    #[track_caller]
    fn ok(&mut self, user: &str, method: &str, members: Value) -> Value {
        self.call(user, method, members).unwrap()
    }

    #[track_caller]
    fn error(&mut self, user: &str, method: &str, members: Value) -> Value {
        self.call(user, method, members).unwrap_err()["name"].take()
    }

    #[track_caller]
    fn send(&mut self, user: &str, text: &str) -> u64 {
        number(&self.ok(user, "publish", json!({"body": text}))["seq"])
    }

    #[track_caller]
    fn info(&mut self, user: &str) -> Value {
        self.ok(user, "room_info", json!({}))
    }

    /// All pages of a query, from the newest back.
    fn read(&mut self, mut query: Value) -> Vec<Value> {
        let mut all = Vec::new();
        loop {
            let page = self.ok("server", "history", query.clone());
            all.splice(..0, page["messages"].as_array().unwrap().iter().cloned());
            if page["older"] == false {
                return all;
            }
            let position = if query.get("thread").is_some() { "thread_seq" } else { "seq" };
            query["before"] = page.get("from").unwrap_or_else(|| &all[0][position]).clone();
        }
    }

    fn messages(&mut self) -> Vec<Value> {
        self.read(json!({"order": "merged", "current": true}))
    }

    fn bodies(&mut self) -> Value {
        self.messages().iter().map(|it| it["body"].clone()).collect()
    }

    fn roles(&mut self) -> Value {
        let page = self.ok("server", "members", json!({}));
        page["members"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| json!([it["user"], it["role"], it["muted"]]))
            .collect()
    }

    /// All that must be the same in every region.
    fn shared_state(&mut self) -> Value {
        let (entries, info) = (self.read(json!({"order": "merged"})), self.info("server"));
        let id_of =
            |seq: &Value| entries.iter().find(|it| it["seq"] == *seq).map(|it| it["origin"]["id"].clone());
        let content = |it: &Value| {
            if it["kind"] == 2 { json!(id_of(&it["body"]["erased"])) } else { it["body"].clone() }
        };
        let entry = |it: &Value| {
            json!([it["origin"]["id"], it["origin"]["seq"], it["author"], id_of(&it["parent"]), content(it)])
        };
        json!({
            "entries": entries.iter().map(entry).collect::<Value>(),
            "messages": self.messages().iter().map(|it| json!([it["body"], it["reactions"], it["replies"]])).collect::<Value>(),
            "members": self.roles(),
            "settings": (["kind", "title", "meta", "slow_mode", "immutable", "home"].map(|it| info[it].clone())),
        })
    }

    fn backup(&mut self) -> Vec<Vec<u8>> {
        self.harness.pass(20);
        self.harness.cluster.io.iter().map(|io| io.disk.clone()).collect()
    }

    /// Starts all replicas on earlier disks, with a new edge.
    fn restore(&mut self, backup: &[Vec<u8>]) {
        self.users.clear();
        self.harness.edges.clear();
        self.harness.read.clear();
        (0..3).for_each(|at| self.harness.cluster.crash(at));
        (0..3).for_each(|at| self.harness.cluster.roll_back(at, backup[at].clone()));
        self.restores += 1;
        self.harness.add_edge(600 + self.restores);
        // The sessions of earlier edges must expire, or repeated restores would fill their table.
        self.harness.pass(7_000);
        self.configure();
    }
}

fn regions<const N: usize>() -> [Region; N] {
    std::array::from_fn(|at| Region::new(NAMES[at], harness()))
}

/// Creates the open room `world` in `eu`, with the owner ada and the member bob.
fn create(all: &mut [Region]) {
    let regions = &NAMES[..all.len()];
    all[EU].ok(
        "ada",
        "room_create",
        json!({"kind": "open", "members": ["bob"], "title": "Wörld", "regions": regions}),
    );
}

/// Regions that all have that room.
fn world<const N: usize>() -> [Region; N] {
    let mut all = regions();
    create(&mut all);
    heal(&mut all);
    all
}

fn import(region: &mut Region, export: &Value) -> Result<Value, Value> {
    region.call("relay", "import", json!({"batch": export["batch"]}))
}

/// The next export for a peer.
fn export(all: &mut [Region], from: usize, to: usize) -> Result<Value, Value> {
    let probe = all[from].call("relay", "export", json!({"to": NAMES[to]}))?;
    let after = import(&mut all[to], &probe)?["position"].take();
    if probe["more"] == false {
        return Ok(json!({}));
    }
    all[from].call("relay", "export", json!({"to": NAMES[to], "after": after}))
}

/// Imports and confirms all that one region has for another. Returns the number of batches.
fn carry(all: &mut [Region], from: usize, to: usize) -> Result<u32, Value> {
    for count in 0..1_000 {
        let export = export(all, from, to)?;
        if export.get("batch").is_none() {
            if let Some(position) = export.get("position") {
                all[from].ok("relay", "confirm", json!({"to": NAMES[to], "position": position}));
            }
            return Ok(count);
        }
        import(&mut all[to], &export)?;
    }
    panic!("the import makes no progress");
}

fn heal(all: &mut [Region]) {
    let count = all.len();
    let pairs =
        || (0..count).flat_map(|from| (0..count).map(move |to| (from, to))).filter(|(from, to)| from != to);
    let mut batches = |(from, to)| match carry(all, from, to) {
        Err(error)
            if ["room_unknown", "room_deleted", "region_detached"].iter().any(|it| error["name"] == *it) =>
        {
            0
        }
        carried => carried.unwrap(),
    };
    assert!((0..10).any(|_| pairs().map(&mut batches).sum::<u32>() == 0), "the regions never come to rest");
}

#[track_caller]
fn assert_converged(all: &mut [Region]) {
    heal(all);
    let first = all[0].shared_state();
    for other in &mut all[1..] {
        assert_eq!(other.shared_state(), first, "{}", other.name);
    }
}
