//! Tests of the delivery of live output to many subscribers.

mod bursts;
mod slices;
