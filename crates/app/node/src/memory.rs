//! Memory monitor: refuses new connections and logins while the process is above its memory limit.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rookery_c2s::RunningClientListeners;
use rookery_lifecycle::TaskScope;
use rookery_telemetry::{Gauge, GaugeFamily, MetricRegistry, label};
use tikv_jemalloc_ctl::{epoch, stats};

use crate::error::NodeError;
use crate::settings::RunningSettings;

/// How often memory use is checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

label! {
    /// An allocator statistic.
    enum AllocatorStat("kind") {
        /// Bytes allocated by the server.
        Allocated = "allocated",
        /// Resident bytes, including fragmentation.
        Resident = "resident",
        /// Virtual memory that the allocator keeps for reuse, with no physical memory behind it.
        Retained = "retained",
    }
}

/// The memory limit, and whether it is exceeded.
#[derive(Debug)]
struct MemoryLimit {
    limit: u64,
    is_exceeded: bool,
}

/// Starts the task that compares memory use with the limit every second.
pub(crate) fn watch(
    settings: RunningSettings,
    clients: RunningClientListeners,
    registry: &MetricRegistry,
    scope: &TaskScope,
) -> Result<(), NodeError> {
    let available = available(Path::new("/"));
    let gauge: Gauge = registry.gauge(
        "memory_limit_bytes",
        "Memory available to the process: the smaller of the machine's memory and its cgroup limits.",
    );
    gauge.set(i64::try_from(available.unwrap_or_default()).unwrap_or(i64::MAX));
    let limit = move || match settings.get().limits.memory_bytes {
        0 => available.map_or(u64::MAX, |available| available / 10 * 9),
        configured => configured,
    };
    let mut watch = MemoryLimit {
        limit: limit(),
        is_exceeded: false,
    };
    let allocator: GaugeFamily<AllocatorStat> = registry.gauges(
        "memory_allocated_bytes",
        "Memory held by the allocator. `allocated`: in use by the server. `resident`: physical \
         memory, including fragmentation. `retained`: virtual memory kept for reuse, with no \
         physical memory behind it.",
    );
    let look = async move {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            export_allocator_stats(&allocator);
            let resident = resident().unwrap_or_default();
            watch.limit = limit();
            if let Some(short) = watch.update(resident) {
                clients.set_short_of_memory(short);
                log_change(short, resident, watch.limit);
            }
        }
    };
    Ok(scope.spawn("memory", look)?)
}

/// Exports the jemalloc statistics. Does nothing with another allocator.
fn export_allocator_stats(gauges: &GaugeFamily<AllocatorStat>) {
    if epoch::advance().is_err() {
        return;
    }
    let read = [
        (AllocatorStat::Allocated, stats::allocated::read()),
        (AllocatorStat::Resident, stats::resident::read()),
        (AllocatorStat::Retained, stats::retained::read()),
    ];
    for (kind, bytes) in read {
        if let Ok(bytes) = bytes {
            gauges
                .of(kind)
                .set(i64::try_from(bytes).unwrap_or(i64::MAX));
        }
    }
}

fn log_change(short: bool, resident: u64, limit: u64) {
    if short {
        tracing::error!(
            resident,
            limit,
            "too much memory is in use: connections and logins are refused until usage falls"
        );
    } else {
        tracing::info!(
            resident,
            limit,
            "memory use has fallen: connections and logins are accepted again"
        );
    }
}

// === impl MemoryLimit ===

impl MemoryLimit {
    /// Records the resident memory. Returns `Some(true)` when it rises above the limit, `Some(false)` when it then
    /// falls to 90 % of the limit, and otherwise `None`.
    fn update(&mut self, resident: u64) -> Option<bool> {
        let bound = if self.is_exceeded {
            self.limit / 10 * 9
        } else {
            self.limit
        };
        let short = resident > bound;
        let changed = short != self.is_exceeded;
        self.is_exceeded = short;
        changed.then_some(short)
    }
}

/// The resident set size of the process.
fn resident() -> Option<u64> {
    kibibytes(&fs::read_to_string("/proc/self/status").ok()?, "VmRSS:")
}

/// The smaller of the machine's memory and the process's cgroup limits. `root` is the file system root.
fn available(root: &Path) -> Option<u64> {
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
    let machine = kibibytes(&read("proc/meminfo"), "MemTotal:");
    let (groups, mounts) = (read("proc/self/cgroup"), read("proc/self/mountinfo"));
    let of_groups = groups
        .lines()
        .filter_map(|line| memory_cgroup(line, &mounts))
        .flat_map(|(mount, group)| limits(&root.join(mount), &group));
    of_groups.chain(machine).min()
}

/// The mount point of the memory cgroup hierarchy and the process's cgroup in it, both without a leading
/// slash. `line` is from `/proc/self/cgroup` (cgroups(7)).
fn memory_cgroup(line: &str, mounts: &str) -> Option<(PathBuf, PathBuf)> {
    let mut fields = line.splitn(3, ':').skip(1);
    let (controllers, group) = (fields.next()?, fields.next()?);
    let is_second_version = controllers.is_empty();
    if !is_second_version && !controllers.split(',').any(|it| it == "memory") {
        return None;
    }
    // proc_pid_mountinfo(5): a mount's root and mount point are its fourth and fifth fields; type, source and options
    // follow after a dash.
    mounts.lines().find_map(|mount| {
        let (place, kind) = mount.split_once(" - ")?;
        let mut place = place.split(' ').skip(3);
        let (top, mount) = (place.next()?, place.next()?);
        let mut kind = kind.split(' ');
        let is_it = match kind.next()? {
            "cgroup2" => is_second_version,
            "cgroup" => !is_second_version && kind.nth(1)?.split(',').any(|it| it == "memory"),
            _ => false,
        };
        // In a container, the mount may show only the container's own cgroup (`top`), not the
        // host's whole hierarchy. Make the cgroup path relative to `top`.
        let group = Path::new(group);
        let group = group.strip_prefix(top).unwrap_or(group);
        let relative = |path: &Path| path.strip_prefix("/").unwrap_or(path).to_owned();
        is_it.then(|| (relative(Path::new(mount)), relative(group)))
    })
}

/// The limits of a cgroup and its ancestors. Above `memory.high` the kernel throttles the processes.
fn limits(mount: &Path, group: &Path) -> Vec<u64> {
    let groups = group.ancestors().map(|group| mount.join(group));
    let files = groups.flat_map(|group| {
        let names = ["memory.max", "memory.high", "memory.limit_in_bytes"];
        names.map(|name| group.join(name))
    });
    // `max` does not parse, and means no limit.
    let limit = |path: PathBuf| fs::read_to_string(path).ok()?.trim().parse().ok();
    files.filter_map(limit).collect()
}

/// Parses a line such as `VmRSS:  1234 kB` into bytes.
fn kibibytes(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let number: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    number.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_short_above_the_limit_until_a_tenth_is_free() {
        let mut watch = MemoryLimit {
            limit: 1_000,
            is_exceeded: false,
        };
        assert_eq!(watch.update(1_000), None);
        assert_eq!(watch.update(1_001), Some(true));
        assert_eq!(watch.update(950), None);
        assert_eq!(watch.update(900), Some(false));
        assert_eq!(watch.update(950), None);
    }

    #[test]
    fn the_kernel_says_how_much_is_in_use_and_how_much_there_is() {
        let available = available(Path::new("/")).unwrap();
        let resident = resident().unwrap();
        assert!(resident > 100_000 && resident < available);
        assert_eq!(kibibytes("A:\t 1 kB\nB: 7 kB\n", "B:"), Some(7 * 1024));
        assert_eq!(kibibytes("A: 1", "A:"), None);
    }
    /// Builds a fake root file system with this cgroup membership, these mounts and these files.
    fn system(groups: &str, mounts: &str, files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        let known = [
            ("proc/meminfo", "MemTotal: 1000 kB\n"),
            ("proc/self/cgroup", groups),
            ("proc/self/mountinfo", mounts),
        ];
        for (path, text) in known.iter().chain(files) {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        root
    }

    const SECOND: &str = "25 30 0:22 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw\n";
    const FIRST: &str = "31 25 0:27 / /sys/fs/cgroup/cpu rw shared:9 - cgroup cgroup rw,cpu,cpuacct\n\
                         32 25 0:28 / /sys/fs/cgroup/memory rw shared:10 - cgroup cgroup rw,memory\n";
    /// The cgroup v1 value for "no limit".
    const NONE: &str = "9223372036854771712\n";

    #[test]
    fn the_smallest_limit_of_all_groups_around_the_process_counts() {
        let own = "0::/chat.slice/rookery.service\n";
        let group = "sys/fs/cgroup/chat.slice/rookery.service/memory.max";
        let parent = "sys/fs/cgroup/chat.slice/memory.max";
        let high = "sys/fs/cgroup/chat.slice/memory.high";
        let neighbour = ("sys/fs/cgroup/other.slice/memory.max", "1\n");
        let available = |files: &[(&str, &str)]| {
            let system = system(own, SECOND, &[files, &[neighbour]].concat());
            available(system.path()).unwrap()
        };
        assert_eq!(available(&[]), 1_024_000);
        assert_eq!(available(&[(group, "max\n"), (parent, "max\n")]), 1_024_000);
        assert_eq!(
            available(&[(group, "500000\n"), (parent, "max\n")]),
            500_000
        );
        assert_eq!(
            available(&[(group, "max\n"), (parent, "400000\n")]),
            400_000
        );
        assert_eq!(
            available(&[(group, "500000\n"), (high, "300000\n")]),
            300_000
        );
    }

    #[test]
    fn groups_of_the_first_version_have_limits_too() {
        let groups = "5:cpu,cpuacct:/chat\n4:memory:/chat/rookery\n0::/\n";
        let group = "sys/fs/cgroup/memory/chat/rookery/memory.limit_in_bytes";
        let parent = "sys/fs/cgroup/memory/chat/memory.limit_in_bytes";
        let system = system(groups, FIRST, &[(group, NONE), (parent, "400000\n")]);
        assert_eq!(available(system.path()), Some(400_000));
    }

    #[test]
    fn a_container_sees_its_own_group_as_the_top() {
        let mounts = "32 25 0:28 /docker/1a /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";
        let top = ("sys/fs/cgroup/memory/memory.limit_in_bytes", "400000\n");
        let inner = ("sys/fs/cgroup/memory/app/memory.limit_in_bytes", "300000\n");
        let system = system("4:memory:/docker/1a/app\n", mounts, &[top, inner]);
        assert_eq!(available(system.path()), Some(300_000));
        let at_top = self::system("4:memory:/docker/1a\n", mounts, &[top]);
        assert_eq!(available(at_top.path()), Some(400_000));
    }
}
