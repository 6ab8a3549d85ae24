//! The planted bugs that are active in this process, from `BUG=name` or `BUG=name,name`. This file is copied
//! into each crate that has switches.

extern crate std;

use std::string::String;
use std::sync::OnceLock;
use std::vec::Vec;

const NONE: u32 = u32::MAX;

static ON: OnceLock<Vec<u32>> = OnceLock::new();

/// The first of `bugs` that is active, or `u32::MAX` if none is.
#[inline]
pub fn one_of(bugs: &[u32]) -> u32 {
    let on = ON.get_or_init(read);
    if on.is_empty() { NONE } else { bugs.iter().copied().find(|bug| on.contains(bug)).unwrap_or(NONE) }
}

#[cold]
fn read() -> Vec<u32> {
    let names = std::env::var("BUG").unwrap_or_default();
    names.split(',').filter(|name| !name.is_empty()).map(number).collect()
}

fn number(name: &str) -> u32 {
    let known: Option<&(u32, &str)> = SWITCHES.iter().find(|(_, known)| name == *known);
    known.map_or_else(
        || {
            // Exit instead of panicking: the simulator would report a panic as the bug's effect.
            let all: Vec<String> = SWITCHES.iter().map(|(_, name)| String::from(*name)).collect();
            std::eprintln!("BUG={name}: unknown switch; expected one of: {}", all.join(", "));
            std::process::exit(2);
        },
        |(number, _)| *number,
    )
}
