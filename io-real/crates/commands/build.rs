//! Compresses the demo page, because the binary must stay small.

use std::path::Path;
use std::{env, fs, io};

/// A link to `io-real/page/index.html`, because a package holds only files below its own folder.
const PAGE: &str = "src/dev/page.html";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={PAGE}");
    let compressed = miniz_oxide::deflate::compress_to_vec(&fs::read(PAGE)?, 9);
    fs::write(Path::new(&env::var_os("OUT_DIR").unwrap_or_default()).join("page.deflate"), compressed)
}
