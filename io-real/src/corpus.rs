//! Replays the corpora of the fuzz targets for what comes from outside by way of this program.

#![allow(unreachable_pub, reason = "the fuzz crate exports these items")]

use tigerchat_gateway::decode;
use tigerchat_node::backup::manifest;
use tigerchat_runtime::input::{parse, tokens_file};
use tigerchat_runtime::net::frame_decoder;

#[path = "../../fuzz/src/corpus.rs"]
mod corpora;
#[path = "../../fuzz/src/outside.rs"]
mod outside;

/// Each input as it is, cut short, and with a flipped bit.
#[test]
fn every_corpus_input_passes_its_target() {
    for (name, target) in outside::OUTSIDE_TARGETS {
        for input in corpora::inputs(name) {
            target(&input);
            for end in 0..input.len() {
                target(&input[..end]);
                let mut flipped = input.clone();
                flipped[end] ^= 1 << (end % 8);
                target(&flipped);
            }
        }
    }
}
