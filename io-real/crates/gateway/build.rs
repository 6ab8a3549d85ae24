//! Compresses the schema's descriptor, because the binary must stay small.

use std::path::Path;
use std::{env, fs, io};

const DESCRIPTOR: &str = "src/schema/descriptor.bin";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={DESCRIPTOR}");
    let compressed = miniz_oxide::deflate::compress_to_vec(&fs::read(DESCRIPTOR)?, 9);
    fs::write(Path::new(&env::var_os("OUT_DIR").unwrap_or_default()).join("descriptor.deflate"), compressed)
}
