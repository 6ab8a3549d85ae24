//! The `stages!` macro, which declares a state machine's states together with their allowed transitions.
//!
//! Invariant: a stage changes only through `enter`, and only along a declared transition. No external input
//! can cause another transition, so a violation is a bug and panics.
//!
//! `docs/internals/vsr/states.md` describes what each stage waits for. A test below checks its tables
//! against the declarations.

/// Declares an enum of stages, each with the stages that may follow it.
macro_rules! stages {
    (
        $(#[$enum_attribute:meta])*
        $visibility:vis enum $name:ident {
            $($(#[$stage_attribute:meta])* $stage:ident => [$($next:ident),*],)*
        }
    ) => {
        $(#[$enum_attribute])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        $visibility enum $name {
            $($(#[$stage_attribute])* $stage,)*
        }

        impl $name {
            #[cfg(test)]
            pub(in crate::vsr) const ALL: &[Self] = &[$(Self::$stage,)*];

            /// The stages that may follow this one.
            pub(in crate::vsr) const fn leads_to(self) -> &'static [Self] {
                match self {
                    $(Self::$stage => &[$(Self::$next),*],)*
                }
            }

            /// Moves to the next stage. Panics unless the transition is declared.
            pub(in crate::vsr) fn enter(&mut self, next: Self) {
                assert!(self.leads_to().contains(&next), "no way leads from {self:?} to {next:?}");
                *self = next;
            }
        }
    };
}

pub(super) use stages;

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::string::{String, ToString};
    use alloc::vec::Vec;
    use core::fmt::Debug;

    use super::super::checkpoint::state_transfer;
    use super::super::lifecycle::rollback_check;
    use super::super::log::commit;
    use super::super::replica;
    use super::super::view::view_change;

    const PAGE: &str = include_str!("../../../docs/internals/vsr/states.md");

    /// The names in a cell of a table.
    fn names(cell: &str) -> Vec<String> {
        cell.split('`').skip(1).step_by(2).map(ToString::to_string).collect()
    }

    /// The table whose first column has this title: each stage, and from the last column the stages that it leads to.
    fn documented(title: &str) -> Vec<(String, Vec<String>)> {
        let rows = PAGE.lines().skip_while(|line| !line.starts_with(&format!("| {title} |"))).skip(2);
        let cells = |row: &str| -> Vec<String> { row.split('|').map(ToString::to_string).collect() };
        rows.take_while(|row| row.starts_with('|'))
            .map(|row| (names(&cells(row)[1]).concat(), names(&cells(row)[cells(row).len() - 2])))
            .collect()
    }

    fn declared<S: Copy + Debug + 'static>(
        all: &[S],
        next: impl Fn(S) -> &'static [S],
    ) -> Vec<(String, Vec<String>)> {
        let name = |stage: &S| format!("{stage:?}");
        all.iter().map(|stage| (name(stage), next(*stage).iter().map(name).collect())).collect()
    }

    #[test]
    fn the_documented_state_diagrams_match_the_declared_transitions() {
        assert_eq!(documented("status"), declared(replica::Status::ALL, replica::Status::leads_to));
        assert_eq!(
            documented("rollback check"),
            declared(rollback_check::Stage::ALL, rollback_check::Stage::leads_to)
        );
        assert_eq!(documented("commit"), declared(commit::Stage::ALL, commit::Stage::leads_to));
        assert_eq!(
            documented("view change"),
            declared(view_change::Stage::ALL, view_change::Stage::leads_to)
        );
        assert_eq!(
            documented("transfer"),
            declared(state_transfer::Stage::ALL, state_transfer::Stage::leads_to)
        );
    }

    #[test]
    #[should_panic(expected = "no way leads from Linking to Executing")]
    fn no_stage_is_skipped() {
        commit::Stage::Linking.enter(commit::Stage::Executing);
    }
}
