//! Tests that search many schedules, crash points or random faults.

mod chaos;
mod crash_points;
mod schedules;
