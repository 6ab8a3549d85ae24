//! The license texts of the third-party crates in the release archive.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::repository::{Outcome, cargo, output_of, root};

const FILE_PREFIXES: [&str; 6] = ["license", "licence", "unlicense", "copying", "copyright", "notice"];

const INTRODUCTION: &str = "\
The licenses of the crates in the programs. The source of each crate is at https://crates.io/crates/NAME/VERSION.
The programs also contain Rust's standard library (MIT OR Apache-2.0) and glibc (LGPL-2.1-or-later).
";

#[derive(Default)]
pub(crate) struct Licenses {
    crates_by_text: BTreeMap<String, BTreeSet<String>>,
}

impl Licenses {
    /// Adds the crates of one program. Each of the `rows` begins with a crate's name and version.
    pub(crate) fn add(&mut self, manifest: &str, triple: &str, rows: &[String]) -> Outcome<()> {
        let mut cargo = cargo();
        cargo.args(["metadata", "--locked", "--format-version=1"]);
        cargo.args(["--filter-platform", triple, "--manifest-path", manifest]);
        let metadata: Value = serde_json::from_str(&output_of(&mut cargo)?)?;
        let packages = metadata["packages"].as_array().ok_or("cargo metadata lists no packages")?;

        // The crates of this repository have no source.
        for package in packages.iter().filter(|package| !package["source"].is_null()) {
            let prefix = format!("{} v{} ", field(package, "name")?, field(package, "version")?);
            let Some(row) = rows.iter().find(|row| row.starts_with(&prefix)) else { continue };

            let folder = Path::new(field(package, "manifest_path")?).with_file_name("");
            let mut texts = texts_under(&folder)?;
            if texts.is_empty() {
                texts.push(standard_text(package)?);
            }

            for text in texts {
                self.crates_by_text.entry(text.trim().to_owned()).or_default().insert(row.clone());
            }
        }
        Ok(())
    }

    /// Each text once, after the crates that have it.
    pub(crate) fn into_text(self) -> String {
        let rule = "=".repeat(80);
        let mut sections = vec![INTRODUCTION.to_owned()];
        for (text, crates) in self.crates_by_text {
            sections.push(format!("{rule}\n{}\n{text}\n", String::from_iter(crates)));
        }
        sections.join("\n")
    }
}

/// Includes subfolders, where a crate keeps the licenses of code that it has copied.
fn texts_under(folder: &Path) -> Outcome<Vec<String>> {
    let mut texts = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        let is_source = entry.path().extension().is_some_and(|extension| extension == "rs");

        if entry.file_type()?.is_dir() {
            texts.extend(texts_under(&entry.path())?);
        } else if !is_source && FILE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            texts.push(String::from_utf8_lossy(&fs::read(entry.path())?).into_owned());
        }
    }
    Ok(texts)
}

/// The MIT license, for a crate that offers it but is published without its text.
fn standard_text(package: &Value) -> Outcome<String> {
    let name = field(package, "name")?;
    let license = field(package, "license")?;
    if license.contains(" AND ") || !license.split([' ', '/']).any(|word| word == "MIT") {
        return Err(format!("{name} has no text for its license, {license}: add one in {}", file!()).into());
    }

    let authors: Vec<&str> =
        package["authors"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let holders = if authors.is_empty() { format!("the authors of {name}") } else { authors.join(", ") };

    let own = fs::read_to_string(root().join("LICENSE-MIT"))?;
    let terms = own.find("Permission is").ok_or("LICENSE-MIT lacks its terms")?;
    Ok(format!("Copyright (c) {holders}\n\n{}", &own[terms..]))
}

fn field<'a>(package: &'a Value, name: &str) -> Outcome<&'a str> {
    package[name].as_str().ok_or_else(|| format!("the crate {} has no {name}", package["id"]).into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::standard_text;

    #[test]
    fn a_crate_without_a_text_gets_the_mit_license_only_if_that_is_enough() {
        let text =
            |license: &str| standard_text(&json!({"name": "a", "license": license, "authors": ["Ada"]}));

        assert!(text("Apache-2.0 OR MIT").unwrap().starts_with("Copyright (c) Ada\n\nPermission is"));
        assert!(text("MIT AND BSD-3-Clause").is_err());
        assert!(text("MPL-2.0").is_err());
    }
}
