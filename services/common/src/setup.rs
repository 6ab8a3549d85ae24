//! What the services' `init` commands share.

use std::fs::{self, DirBuilder, File};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use serde_json::json;

use crate::{Code, Result};

/// Creates private files and validates them. It never overwrites, and leaves no file behind if it fails.
pub fn create(
    folder: &Path,
    files: &[(String, Vec<u8>)],
    validate: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let mut created = Vec::new();
    let result = write(folder, files, &mut created).and_then(|()| validate());
    result.inspect_err(|_| created.iter().for_each(|path| drop(fs::remove_file(path))))
}

pub fn create_folder(folder: &Path) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    created.map_err(|error| Code::CannotCreate.error(error).at(folder.display()))
}

fn write(folder: &Path, files: &[(String, Vec<u8>)], created: &mut Vec<PathBuf>) -> Result<()> {
    create_folder(folder)?;
    for (name, bytes) in files {
        let path = folder.join(name);
        let written =
            File::options().write(true).create_new(true).mode(0o600).open(&path).and_then(|mut file| {
                created.push(path.clone());
                file.write_all(bytes).and_then(|()| file.sync_all())
            });
        written.map_err(|error| Code::CannotCreate.error(error).at(path.display()))?;
    }
    Ok(())
}

/// The table that gives a cluster a service's key. All of it is TOML, so that it can be appended to a file.
pub fn key_table(purpose: &str, tenant: &str, name: &str, public_key: &str) -> String {
    let tenant = if tenant.contains('.') { json!(tenant).to_string() } else { tenant.into() };
    format!(
        "\n# {purpose}\n[tenants.{tenant}.keys.{name}]\nalgorithm = \"EdDSA\"\n\
         public_key = \"{public_key}\"\nserver_tokens = true"
    )
}
