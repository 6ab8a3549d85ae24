//! Fuzz targets for the simulator's scenario scripts and recipes.
//!
//! Invariant: a text is either rejected with a reason or runs, and a run is repeatable.

use io_sim::Recipe;
use io_sim::scenario::play;

/// A fuzz target. It panics if the input violates an invariant.
type Target = fn(&[u8]);

/// This module's targets, by corpus name.
pub const SIMULATOR_TARGETS: &[(&str, Target)] = &[("scenario", scenario), ("recipe", recipe)];

/// Limits on the commands and virtual seconds of one script, because simulation is slow.
const COMMANDS_MAX: usize = 30;
const MILLISECONDS_MAX: u64 = 3_000;

/// Fuzzes scenario scripts.
pub fn scenario(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    if text.lines().count() > COMMANDS_MAX || requested_millis(text) > MILLISECONDS_MAX {
        return;
    }
    if let Ok(played) = play(text, &mut |_| {}) {
        let again = play(&played, &mut |_| {});
        assert_eq!(again.as_ref(), Ok(&played), "a transcript replays identically");
    }
}

/// The virtual time that a script asks for, as far as it parses. Out-of-range times are left for the script
/// parser to reject.
fn requested_millis(text: &str) -> u64 {
    let times = text.lines().filter_map(|line| line.trim_start().strip_prefix("run")).map(str::trim);
    let read = |time: &str| {
        let (digits, unit) = time.strip_suffix("ms").map(|digits| (digits, 1)).or_else(|| {
            let digits = time.strip_suffix('s')?;
            Some((digits, 1000))
        })?;
        digits.parse::<u64>().ok()?.checked_mul(unit)
    };
    times.filter_map(read).fold(0, u64::saturating_add)
}

/// Fuzzes recipes. An accepted recipe must round-trip and yield a valid configuration.
pub fn recipe(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let Ok(recipe) = Recipe::parse(text) else { return };
    assert!(Recipe::is_recipe(text), "a text that parses is recognized as a recipe");
    let again = recipe.to_string();
    let read = Recipe::parse(&again).map(|recipe| recipe.to_string());
    assert_eq!(read.as_ref(), Ok(&again), "a recipe round-trips");
    let _ = recipe.drawn();
}
