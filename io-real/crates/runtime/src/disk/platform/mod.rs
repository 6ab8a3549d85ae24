//! File operations that differ between operating systems.
//!
//! `linux` and `portable` have the same functions. The portable ones are also compiled and tested on Linux.

#[cfg(target_os = "linux")]
mod linux;
mod portable;

#[cfg(target_os = "linux")]
pub use linux::{allocate, discard, drop_cached_pages, open_direct, rename_no_replace, reserve};
#[cfg(not(target_os = "linux"))]
pub use portable::{allocate, discard, drop_cached_pages, open_direct, rename_no_replace, reserve};

#[cfg(all(test, target_os = "linux"))]
pub(crate) use linux::is_in_memory;

#[cfg(test)]
mod tests {
    /// The tests that both implementations must pass.
    macro_rules! contract {
        ($name:ident, $($platform:ident)::+) => {
            mod $name {
                use std::fs::{self, File};
                use std::io::{ErrorKind, Write as _};
                use std::os::unix::fs::FileExt as _;

                use crate::disk::$($platform)::+ as platform;

                fn contents(file: &File) -> Vec<u8> {
                    let mut bytes = vec![0; usize::try_from(file.metadata().unwrap().len()).unwrap()];
                    file.read_exact_at(&mut bytes, 0).unwrap();
                    bytes
                }

                #[test]
                fn allocation_appends_zeros_and_never_shortens_a_file() {
                    let mut file = tempfile::tempfile().unwrap();
                    file.write_all(&[7; 4096]).unwrap();
                    platform::allocate(&file, 4096, 8192).unwrap();
                    platform::allocate(&file, 0, 4096).unwrap();
                    platform::drop_cached_pages(&file).unwrap();
                    assert_eq!(contents(&file), [[7; 4096], [0; 4096]].concat());
                }

                #[test]
                fn a_discard_zeroes_its_range_or_is_refused_and_changes_nothing() {
                    let mut file = tempfile::tempfile().unwrap();
                    file.write_all(&[7; 8192]).unwrap();
                    let expected = match platform::discard(&file, 4096, 4096).map_err(|error| error.kind()) {
                        Ok(()) => 0,
                        Err(ErrorKind::Unsupported) => 7,
                        Err(other) => panic!("{other}"),
                    };
                    assert_eq!(contents(&file), [[7; 4096], [expected; 4096]].concat());
                }

                #[test]
                fn a_rename_keeps_the_file_identity_and_never_overwrites() {
                    let folder = tempfile::tempdir().unwrap();
                    let [from, taken, free] = ["from", "taken", "free"].map(|name| folder.path().join(name));
                    fs::write(&from, "new").unwrap();
                    fs::write(&taken, "old").unwrap();
                    let identity = |path| crate::disk::identity(&File::open(path).unwrap()).unwrap();
                    let before = identity(&from);
                    let refused = platform::rename_no_replace(&from, &taken).unwrap_err();
                    assert_eq!(refused.kind(), ErrorKind::AlreadyExists);
                    assert_eq!(fs::read(&taken).unwrap(), b"old");
                    platform::rename_no_replace(&from, &free).unwrap();
                    assert!(!from.exists() && identity(&free).is(&before));
                }

                #[test]
                fn a_direct_open_reports_the_real_error() {
                    let folder = tempfile::tempdir().unwrap();
                    let missing = platform::open_direct(File::options().read(true), &folder.path().join("none"));
                    assert_eq!(missing.unwrap_err().kind(), ErrorKind::NotFound);
                }
            }
        };
    }

    contract!(native, platform);
    contract!(portable, platform::portable);
}
