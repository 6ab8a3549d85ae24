//! The memory that this process may use: the machine's, or less where a control group limits it.

use std::fs::read_to_string;
use std::path::Path;

/// In bytes; `None` if the system does not report it.
pub(crate) fn memory_limit() -> Option<u64> {
    // Systems other than Linux lack the file.
    let groups = read_to_string("/proc/self/cgroup").unwrap_or_default();
    physical_memory().into_iter().chain(cgroup_limit(&groups, Path::new("/sys/fs/cgroup"))).min()
}

fn physical_memory() -> Option<u64> {
    // SAFETY: `sysconf` takes no pointers and has no preconditions.
    let (pages, page_size) =
        unsafe { (libc::sysconf(libc::_SC_PHYS_PAGES), libc::sysconf(libc::_SC_PAGESIZE)) };
    u64::try_from(pages).ok()?.checked_mul(u64::try_from(page_size).ok()?)
}

/// The lowest limit of the process's control groups and their ancestors, in cgroup v1 or v2. In a container, the process's
/// own group may be mounted as the root, which is the last ancestor.
fn cgroup_limit(groups: &str, mount: &Path) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (root, file) = match controllers {
            "" => (mount.to_owned(), "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (mount.join("memory"), "memory.limit_in_bytes")
            }
            _ => return None,
        };
        // "max" means no limit, and does not parse.
        let limit =
            |group: &Path| read_to_string(root.join(group).join(file)).ok()?.trim().parse::<u64>().ok();
        Path::new(group.trim_start_matches('/')).ancestors().filter_map(limit).min()
    };
    groups.lines().filter_map(limit_of).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_group_and_its_ancestors_counts() {
        let mount = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("slice/memory.max", "2000\n"),
            ("slice/unlimited/memory.max", "max\n"),
            ("slice/small/memory.max", "1000\n"),
            ("memory/memory.limit_in_bytes", "3000\n"),
        ] {
            let path = mount.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, limit).unwrap();
        }
        for (groups, expected) in [
            ("0::/slice/small\n", Some(1000)),
            ("0::/slice/unlimited\n", Some(2000)),
            ("5:cpu:/slice\n4:memory:/docker/not-mounted-here\n0::/\n", Some(3000)),
            ("0::/\n", None),
            ("", None),
        ] {
            assert_eq!(cgroup_limit(groups, mount.path()), expected, "{groups:?}");
        }
    }

    #[test]
    fn the_limit_is_at_most_the_physical_memory() {
        assert!((1 << 20..=physical_memory().unwrap()).contains(&memory_limit().unwrap()));
    }
}
