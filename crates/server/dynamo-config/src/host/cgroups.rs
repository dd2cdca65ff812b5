//! Finds the memory limit of this process in cgroups v1 and v2.
//!
//! `/proc/self/cgroup` gives the process's path in each hierarchy, and `/proc/self/mountinfo` tells
//! where a subtree of that hierarchy is mounted. A limit on any ancestor applies too.

use std::path::{Component, Path, PathBuf};

use super::read;

#[derive(Clone, Copy)]
enum Version {
    V1,
    V2,
}

/// The lowest memory limit of all visible cgroups that enclose this process. `root` is the root of the
/// file system. Version 1 reports "unlimited" as a number near 2^63.
pub(super) fn memory_limit(root: &Path) -> Option<u64> {
    let memberships = read(&root.join("proc/self/cgroup"))?;
    let mounts = read(&root.join("proc/self/mountinfo"))?;
    let limit_below = |mount: Mount| {
        let own = mount.path_of(mount.version.own_cgroup(&memberships)?);
        let top = root.join(mount.point.strip_prefix("/").ok()?);
        own.ancestors().filter_map(|cgroup| mount.version.limit(&top.join(cgroup))).min()
    };
    mounts.lines().filter_map(Mount::parse).filter_map(limit_below).min()
}

/// A mounted hierarchy that may have the memory controller.
struct Mount {
    version: Version,
    /// The cgroup that appears at the mount point.
    subtree: PathBuf,
    point: PathBuf,
}

impl Mount {
    /// Parses a line such as `36 25 0:31 /docker/1 /sys/fs/cgroup/memory ro shared:9 - cgroup none rw,memory`.
    fn parse(line: &str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut fields = file_system.split(' ');
        let version = match (fields.next()?, fields.nth(1)?) {
            ("cgroup2", _) => Version::V2,
            ("cgroup", options) if lists_memory(options) => Version::V1,
            _ => return None,
        };
        let mut paths = mount.split(' ').skip(3).map(unescape);
        Some(Self { version, subtree: paths.next()?, point: paths.next()? })
    }

    /// The path of a cgroup relative to the mount point. For a cgroup outside the mounted subtree, the
    /// subtree itself is the best guess.
    fn path_of<'a>(&self, cgroup: &'a Path) -> &'a Path {
        let descends =
            |path: &&Path| path.components().all(|it| matches!(it, Component::Normal(_)));
        cgroup.strip_prefix(&self.subtree).ok().filter(descends).unwrap_or(Path::new(""))
    }
}

impl Version {
    /// Finds this version's line, such as `9:memory:/docker/1` or `0::/system.slice/dynamo.service`.
    fn own_cgroup(self, memberships: &str) -> Option<&Path> {
        memberships.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let is_own = match self {
                Self::V1 => lists_memory(controllers),
                Self::V2 => controllers.is_empty(),
            };
            is_own.then(|| Path::new(path))
        })
    }

    fn limit(self, cgroup: &Path) -> Option<u64> {
        // Each source is a file, and the text that precedes the limit in its line.
        let sources = match self {
            // The second limit includes the ancestors that a container cannot see.
            Self::V1 => {
                [("memory.limit_in_bytes", ""), ("memory.stat", "hierarchical_memory_limit ")]
            }
            // Above `memory.high`, the kernel throttles the process heavily.
            Self::V2 => [("memory.max", ""), ("memory.high", "")],
        };
        let limit_in = |(name, label): (&str, &str)| {
            let path = cgroup.join(name);
            let text = read(&path)?;
            let value = text.lines().find_map(|line| line.strip_prefix(label))?;
            let limit = value.parse::<u64>().ok();
            if limit.is_none() && value != "max" {
                tracing::warn!(path = %path.display(), value, "ignoring a malformed memory limit");
            }
            limit
        };
        sources.into_iter().filter_map(limit_in).min()
    }
}

fn lists_memory(names: &str) -> bool {
    names.split(',').any(|name| name == "memory")
}

/// `mountinfo` writes four characters as octal escapes.
fn unescape(path: &str) -> PathBuf {
    let escapes = [(r"\040", " "), (r"\011", "\t"), (r"\012", "\n"), (r"\134", r"\")];
    escapes.iter().fold(path.to_owned(), |path, (from, to)| path.replace(from, to)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2_MOUNT: &str = "30 23 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw";

    /// The paths of `files` start at `/sys/fs/cgroup`.
    fn limit(memberships: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{text}\n")).unwrap();
        };
        write("proc/self/cgroup", memberships);
        write("proc/self/mountinfo", &format!("23 1 8:1 / / rw - ext4 /dev/sda1 rw\n{mounts}"));
        files.iter().for_each(|(path, text)| write(&format!("sys/fs/cgroup/{path}"), text));
        memory_limit(root.path())
    }

    #[test]
    fn the_lowest_limit_of_all_ancestors_applies() {
        let of = |files: &[(&str, &str)]| limit("0::/a/b", V2_MOUNT, files);
        assert_eq!(of(&[("a/b/memory.max", "max"), ("a/other/memory.max", "1")]), None);
        assert_eq!(of(&[("a/b/memory.max", "max"), ("a/memory.max", "700")]), Some(700));
        assert_eq!(of(&[("a/b/memory.max", "500"), ("a/memory.max", "700")]), Some(500));
        assert_eq!(of(&[("a/b/memory.max", "500"), ("a/memory.high", "300")]), Some(300));
        assert_eq!(of(&[("a/b/memory.max", "nonsense"), ("memory.max", "900")]), Some(900));
    }

    #[test]
    fn a_container_finds_its_limit_at_the_mount_point() {
        for own in ["0::/", "0::/../elsewhere"] {
            let files = [("memory.max", "500"), ("../elsewhere/memory.max", "1")];
            assert_eq!(limit(own, V2_MOUNT, &files), Some(500));
        }
    }

    #[test]
    fn version_1_works_in_a_mounted_subtree_and_includes_hidden_ancestors() {
        let memberships = "4:cpu,cpuacct:/other\n9:memory:/pod\\x2d1/c/d\n0::/";
        let mounts = "31 30 0:27 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n\
                      32 30 0:28 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu,cpuacct\n\
                      33 30 0:29 /pod\\134x2d1/c /sys/fs/cgroup/my\\040memory ro - cgroup cgroup rw,memory";
        let mut files = vec![
            ("cpu/memory.limit_in_bytes", "1"),
            ("my memory/memory.limit_in_bytes", "9223372036854771712"),
            ("my memory/d/memory.limit_in_bytes", "800"),
        ];
        assert_eq!(limit(memberships, mounts, &files), Some(800));
        files.push(("my memory/memory.stat", "cache 5\nhierarchical_memory_limit 600\nrss 7"));
        assert_eq!(limit(memberships, mounts, &files), Some(600));
    }

    #[test]
    fn a_system_without_cgroups_has_no_limit() {
        assert_eq!(memory_limit(tempfile::tempdir().unwrap().path()), None);
        assert_eq!(limit("0::/", "", &[("memory.max", "500")]), None);
    }
}
