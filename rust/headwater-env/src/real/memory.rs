//! The memory limit of the control groups of this process, on Linux.

use std::path::Path;

/// Returns the limit in bytes, if there is one.
pub(super) fn limit() -> Option<u64> {
    of_cgroups(&|path| std::fs::read_to_string(path).ok())
}

/// Returns the lowest limit of the process's groups and their parents, in version 1 or 2.
fn of_cgroups(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let of_line = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (mount, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => return None,
        };
        // A container may see the path that its group has on the host, although that group is mounted as the root. The
        // last ancestor is the root, so this case is covered.
        let limit = |group| read(&Path::new(mount).join(group).join(file))?.trim().parse::<u64>().ok();
        Path::new(group).ancestors().filter_map(limit).min()
    };
    read(Path::new("/proc/self/cgroup"))?.lines().filter_map(of_line).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_with(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        of_cgroups(&|path| match path.strip_prefix("/sys/fs/cgroup") {
            Ok(path) => {
                files.iter().find(|file| path == Path::new(file.0)).map(|file| format!("{}\n", file.1))
            }
            Err(_) => Some(groups.to_owned()),
        })
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_parents_applies() {
        assert_eq!(limit_with("0::/\n", &[("memory.max", "256")]), Some(256));
        assert_eq!(limit_with("0::/\n", &[("memory.max", "max")]), None);
        let nested = [("a/b/c/memory.max", "max"), ("a/b/memory.max", "9"), ("a/memory.max", "7")];
        assert_eq!(limit_with("0::/a/b/c\n", &nested), Some(7));
        let version_1 = [("memory/memory.limit_in_bytes", "5"), ("memory/other/memory.limit_in_bytes", "1")];
        assert_eq!(limit_with("5:cpu:/other\n4:memory:/docker/1f\n0::/\n", &version_1), Some(5));
        assert_eq!(of_cgroups(&|_| None), None);
    }
}
