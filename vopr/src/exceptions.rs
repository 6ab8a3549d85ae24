//! How often a swarm used each exception of `docs/internals/testing/exceptions.md`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

thread_local! {
    /// The uses in this thread's current run. The public `Checker` trait has no way to return them.
    static NOTED: RefCell<BTreeMap<&'static str, u64>> = const { RefCell::new(BTreeMap::new()) };
}

/// Counts one use in the current run.
pub(crate) fn note(name: &'static str) {
    NOTED.with_borrow_mut(|noted| *noted.entry(name).or_default() += 1);
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Exceptions(BTreeMap<String, Used>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Used {
    runs: u64,
    uses: u64,
}

impl Exceptions {
    /// What this thread has noted since the last call, as one run.
    pub(crate) fn take_noted() -> Self {
        let noted = NOTED.take().into_iter();
        Self(noted.map(|(name, uses)| (name.to_owned(), Used { runs: 1, uses })).collect())
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (name, more) in &other.0 {
            let used = self.0.entry(name.clone()).or_default();
            used.runs += more.runs;
            used.uses += more.uses;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Exceptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<44}{:>8}{:>10}", "exception", "runs", "uses")?;
        self.0.iter().try_for_each(|(name, Used { runs, uses })| writeln!(f, "{name:<44}{runs:>8}{uses:>10}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_are_counted_by_run() {
        let mut total = Exceptions::default();
        for uses in [2, 0, 1] {
            (0..uses).for_each(|_| note("example"));
            total.merge(&Exceptions::take_noted());
        }
        assert_eq!(total.0["example"], Used { runs: 2, uses: 3 });
    }
}
