//! Checkers of what an application on top of the client session sees.

mod model;
pub mod outbox;
pub(super) mod reported;
pub mod resume;
