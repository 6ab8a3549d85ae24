//! Boundary tests of the data file: valid sizes, rejected bytes and torn copies.
//!
//! Each test restates its rule independently and covers all cases around the boundary, so that neither a
//! stricter nor a laxer rule passes. `forest` tests the parts together, and `storage` tests them with replicas.

mod blocks;
mod records;
mod restored;
mod sealed;
mod sizes;
mod slots;
mod superblocks;
