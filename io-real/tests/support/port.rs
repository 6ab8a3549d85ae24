//! Ports for processes that must be given their addresses in advance.
//!
//! Invariant: a returned port is reserved until this process exits. Binding port 0 and closing the listener would not
//! guarantee that, because the next listener or outgoing connection could get the same port.

use std::collections::BTreeMap;
use std::fs::{File, read_to_string};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Mutex;

/// Below the system's ephemeral port range.
const FIRST: u16 = 10_000;
/// The default start of that range on Linux. Other systems start higher.
const USUAL_END: u16 = 32_768;

/// The reserved ports, each with the file lock that excludes other test processes.
static TAKEN: Mutex<BTreeMap<u16, File>> = Mutex::new(BTreeMap::new());

pub fn free_port() -> SocketAddr {
    let mut taken = TAKEN.lock().unwrap();
    let range = read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let end = range.split_whitespace().next().map_or(USUAL_END, |end| end.parse().unwrap());
    assert!(end > FIRST, "the system's own ports begin at {end}: none are left below for tests");
    for port in FIRST..end {
        let at = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        if taken.contains_key(&port) {
            continue;
        }
        let lock = File::create(std::env::temp_dir().join(format!("tigerchat-port-{port}"))).unwrap();
        if lock.try_lock().is_ok() && TcpListener::bind(at).is_ok() {
            taken.insert(port, lock);
            return at;
        }
    }
    panic!("no port from {FIRST} to {end} is free");
}

/// The first of `count` consecutive free ports.
#[allow(dead_code, reason = "not every test program needs it")]
pub fn free_ports(count: u16) -> SocketAddr {
    let (mut first, mut found) = (free_port(), 1);
    while found < count {
        let next = free_port();
        (first, found) = if next.port() == first.port() + found { (first, found + 1) } else { (next, 1) };
    }
    first
}
