//! The mutant switch, which is copied into the mutant build of `core`. `MUTANT` selects a mutant by number.
//! If `MUTANT_REACH` names a file instead, each reached site is appended to it once, as four bytes.

extern crate std;

use core::ops::Add;
use core::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::fs::File;
use std::io::Write as _;
use std::sync::OnceLock;

const NONE: u32 = u32::MAX;
const UNREAD: u32 = u32::MAX - 1;
const RECORDS: u32 = u32::MAX - 2;

static STATE: AtomicU32 = AtomicU32::new(UNREAD);
static REACHED: OnceLock<File> = OnceLock::new();
static SEEN: [AtomicBool; 1 << 16] = [const { AtomicBool::new(false) }; 1 << 16];

/// The active mutant. `point` is the number of the first mutant at the calling site.
#[inline]
pub fn active(point: u32) -> u32 {
    match STATE.load(Ordering::Relaxed) {
        number if number < RECORDS => number,
        _ => unusual(point),
    }
}

#[cold]
fn unusual(point: u32) -> u32 {
    if STATE.load(Ordering::Relaxed) == UNREAD {
        read();
    }
    match STATE.load(Ordering::Relaxed) {
        RECORDS => {
            record(point);
            NONE
        }
        number => number,
    }
}

fn read() {
    let number = if let Ok(number) = std::env::var("MUTANT") {
        number.parse().expect("a number")
    } else if let Some(path) = std::env::var_os("MUTANT_REACH") {
        let file = File::options().create(true).append(true).open(path).expect("MUTANT_REACH can be opened");
        REACHED.get_or_init(|| file);
        RECORDS
    } else {
        NONE
    };
    STATE.store(number, Ordering::Relaxed);
}

/// Must not allocate, because some tests count allocations.
fn record(point: u32) {
    if !SEEN[point as usize].swap(true, Ordering::Relaxed) {
        let mut file = REACHED.get().expect("opened before");
        file.write_all(&point.to_le_bytes()).expect("MUTANT_REACH can be written");
    }
}

#[inline]
pub fn is(number: u32) -> bool {
    active(number) == number
}

#[inline]
pub fn literal<T: Copy + From<bool> + Add<Output = T>>(number: u32, value: T) -> T {
    if is(number) { value + T::from(true) } else { value }
}
