//! The bodies of the fuzz targets. `core/tests/corpus.rs`, `io-sim/tests/corpus.rs` and
//! `io-real/src/corpus.rs` compile the same functions to replay the corpora, so `cargo test` needs no fuzzer.

mod clients;
#[allow(dead_code, reason = "io-real uses the rest")]
#[path = "../../io-real/crates/gateway/src/decode/mod.rs"]
mod decode;
mod disks;
#[path = "../../io-real/crates/runtime/src/net/frame_decoder.rs"]
mod frame_decoder;
mod input;
#[allow(dead_code, reason = "io-real uses the rest")]
#[path = "../../io-real/crates/node/src/backup/manifest.rs"]
mod manifest;
mod outside;
#[allow(dead_code, reason = "io-real uses the rest")]
#[path = "../../io-real/crates/runtime/src/input/parse.rs"]
mod parse;
mod replica;
mod simulator;
mod targets;
#[path = "../../io-real/crates/runtime/src/input/tokens_file.rs"]
mod tokens_file;

pub use clients::*;
pub use disks::*;
pub use outside::*;
pub use replica::*;
pub use simulator::*;
pub use targets::*;
