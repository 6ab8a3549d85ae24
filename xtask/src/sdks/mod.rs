//! The generator of the SDKs' lists of methods and wire types, from the method table and the schema.
//!
//! Invariant: the generated files are never edited by hand. A test compares them with their sources.

mod go;
mod lists;
mod rust;
mod schema;
mod typescript;

use std::fs;
use std::path::Path;

use self::schema::Schema;
use crate::repository::{Outcome, root, verdict};

/// The origin of every generated file, for its first line.
const ORIGIN: &str = "by `cargo xtask sdks` from the method table and the schema";

struct GeneratedFile {
    path: &'static str,
    text: String,
}

pub(crate) fn run(arguments: &[String]) -> Outcome<bool> {
    let root = root();
    let files = generate(&Schema::new(&schema::descriptor()?)?);
    match arguments {
        [] => write(&root, &files).map(|()| true),
        [check] if check == "--check" => Ok(verdict("sdks", &stale(&root, &files))),
        _ => Err("sdks takes no argument except --check".into()),
    }
}

fn generate(schema: &Schema) -> [GeneratedFile; 5] {
    [
        GeneratedFile { path: "sdk/js/src/generated/methods.ts", text: typescript::lists() },
        GeneratedFile { path: "sdk/js/src/generated/wire.ts", text: typescript::types(schema) },
        GeneratedFile { path: "sdk/go/method_lists.go", text: go::lists() },
        GeneratedFile { path: "sdk/go/internal/wire/wire.go", text: go::types(schema) },
        GeneratedFile { path: "sdk/rust/src/wire.rs", text: rust::types(schema) },
    ]
}

fn write(root: &Path, files: &[GeneratedFile]) -> Outcome<()> {
    for file in files {
        let path = root.join(file.path);
        fs::create_dir_all(path.parent().ok_or("a file has no parent folder")?)?;
        fs::write(path, &file.text)?;
        println!("wrote {}", file.path);
    }
    Ok(())
}

fn stale(root: &Path, files: &[GeneratedFile]) -> Vec<String> {
    files
        .iter()
        .filter(|file| !fs::read_to_string(root.join(file.path)).is_ok_and(|found| found == file.text))
        .map(|file| format!("{} is out of date; run `cargo xtask sdks`", file.path))
        .collect()
}

#[cfg(test)]
mod tests {
    use prost_types::{DescriptorProto, FileDescriptorProto};

    use super::*;

    fn message<'a>(file: &'a mut FileDescriptorProto, name: &str) -> &'a mut DescriptorProto {
        file.message_type.iter_mut().find(|message| message.name() == name).unwrap()
    }

    #[test]
    fn the_generated_files_are_up_to_date() {
        let schema = Schema::new(&schema::descriptor().unwrap()).unwrap();
        assert_eq!(stale(&root(), &generate(&schema)), Vec::<String>::new());
    }

    #[test]
    fn a_changed_field_makes_the_types_of_all_three_sdks_stale() {
        let mut file = schema::descriptor().unwrap();
        message(&mut file, "Header").field[0].name = Some("renamed".into());
        assert_eq!(stale(&root(), &generate(&Schema::new(&file).unwrap())).len(), 3);
    }

    #[test]
    fn the_types_of_a_new_method_are_compiled_into_the_rust_sdk() {
        let mut file = schema::descriptor().unwrap();
        let upload = message(&mut file, "Command").field.iter_mut().find(|field| field.name() == "upload");
        upload.unwrap().number = Some(1000);

        let text = rust::types(&Schema::new(&file).unwrap());
        let is_test_only = |name| text.contains(&format!("#[cfg(test)]\npub struct {name} {{"));
        assert_eq!(["UploadRequest", "UploadUrl", "Header"].map(is_test_only), [false; 3]);
        assert!(is_test_only("DownloadRequest"));
    }

    #[test]
    fn a_method_that_the_schema_lacks_is_reported() {
        let mut file = schema::descriptor().unwrap();
        message(&mut file, "Frame").field.retain(|field| field.name() != "react");
        assert!(Schema::new(&file).err().unwrap().to_string().contains("Frame has no field react"));
    }
}
