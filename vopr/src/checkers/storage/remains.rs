//! The `remains` checker (I38). Every member and mirror has its purges in time. Its file then has no text that is erased,
//! and none of an entry that its shard no longer serves. After a start or a state transfer, it wipes all its free blocks.

use io_sim::observe::history::Violation;
use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::remains::OUTSIDE_ENTRIES;

use crate::checkers::{Checker, violated};

const NAME: &str = "remains";

#[derive(Debug)]
pub(crate) struct Remains;

impl Checker for Remains {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        if let ClientEvent::WrongWipe(wrong) = event {
            return violated(NAME, wrong.to_string());
        }

        let ClientEvent::Remains(found) = event else { return Ok(()) };
        let is_removed = |mark: &String| {
            found.erased.contains(mark)
                || (!mark.starts_with(OUTSIDE_ENTRIES) && !found.served.contains(mark))
        };

        for file in &found.files {
            let replica = format!("replica {} of shard {}", file.replica.0, found.shard.0);
            if let Some(time) = file.late {
                return violated(NAME, format!("{replica} has not purged its disk after {time:?}"));
            }
            if let Some(mark) = file.marks.intact.iter().find(|mark| is_removed(mark)) {
                let fate = if found.erased.contains(mark) { "erased" } else { "no longer served" };
                return violated(NAME, format!("the text {mark} is {fate}, but is on the disk of {replica}"));
            }
            if file.marks.damaged.iter().any(is_removed) {
                crate::exceptions::note("text-in-damaged-sector");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use io_sim::observe::remains::{self, SearchedFile};

    use super::*;

    #[test]
    fn a_file_may_have_only_served_entries_and_profiles_that_are_not_erased() {
        for (mark, may_stay) in
            [("mtext-4-1.", true), ("mtext-4-2.", false), ("ptext-4-3.", false), ("ptext-4-4.", true)]
        {
            let mut file = SearchedFile::default();
            file.marks.intact.insert(mark.into());
            let found = remains::Remains {
                served: ["mtext-4-1.".into()].into(),
                erased: ["ptext-4-3.".into()].into(),
                files: vec![file],
                ..remains::Remains::default()
            };

            let verdict = Remains.observe_client(&ClientEvent::Remains(Box::new(found)));
            assert_eq!(verdict.is_ok(), may_stay, "{mark}");
        }
    }
}
