//! Reads the CPU time and resident memory of a process and its children from `/proc`.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::time::Duration;

use crate::error::BenchError;

/// `USER_HZ`, the unit of times in `/proc/PID/stat` (proc(5)); 100 on all supported platforms.
const TICKS_PER_SECOND: u64 = 100;

/// One or more processes with all of their descendants. Each process is counted once.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProcessTree<'a> {
    roots: &'a [u32],
}

/// The relevant fields of `/proc/PID/stat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ProcessStat {
    parent: u32,
    ticks: u64,
}

// === impl ProcessTree ===

impl<'a> ProcessTree<'a> {
    pub(crate) fn new(roots: &'a [u32]) -> Self {
        Self { roots }
    }

    /// The user and system CPU time that the processes and their descendants have used so far.
    pub(crate) fn cpu(self) -> Result<Duration, BenchError> {
        let all = self.members()?;
        let ticks: u64 = all.values().map(|stat| stat.ticks).sum();
        Ok(Duration::from_millis(ticks * 1000 / TICKS_PER_SECOND))
    }

    /// The resident memory of the processes and their descendants, in bytes: the sum of `Rss` in
    /// `smaps_rollup`.
    pub(crate) fn memory(self) -> Result<u64, BenchError> {
        let mut bytes = 0;
        for pid in self.members()?.into_keys() {
            match fs::read_to_string(format!("/proc/{pid}/smaps_rollup")) {
                Ok(text) => bytes += resident(&text).unwrap_or(0),
                Err(error) if self.roots.contains(&pid) => {
                    return Err(BenchError::Process(pid, error));
                }
                // The child process has exited since it was listed.
                Err(_) => {}
            }
        }
        Ok(bytes)
    }

    fn members(self) -> Result<BTreeMap<u32, ProcessStat>, BenchError> {
        let failed = |error| BenchError::File("/proc".to_owned(), error);
        let mut all = BTreeMap::new();
        for entry in fs::read_dir("/proc").map_err(failed)? {
            let name = entry.map_err(failed)?.file_name();
            let pid = name.to_str().and_then(|name| name.parse().ok());
            if let Some(pid) = pid
                && let Ok(text) = fs::read_to_string(format!("/proc/{pid}/stat"))
                && let Some(stat) = ProcessStat::parse(&text)
            {
                all.insert(pid, stat);
            }
        }
        let mut members = BTreeMap::new();
        for &root in self.roots {
            if !all.contains_key(&root) {
                return Err(BenchError::Process(root, io::ErrorKind::NotFound.into()));
            }
            members.extend(descendants(root, &all));
        }
        Ok(members)
    }
}

// === impl ProcessStat ===

impl ProcessStat {
    /// Parses a line of `/proc/PID/stat`. The process name in parentheses may contain anything, so fields are counted
    /// from the last closing parenthesis (proc(5)).
    fn parse(line: &str) -> Option<Self> {
        let (_, fields) = line.rsplit_once(") ")?;
        let fields: Vec<_> = fields.split(' ').collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        Some(Self {
            parent: u32::try_from(field(4)?).ok()?,
            ticks: field(14)? + field(15)?,
        })
    }
}

/// Selects `root` and its descendants from all processes.
fn descendants(root: u32, all: &BTreeMap<u32, ProcessStat>) -> BTreeMap<u32, ProcessStat> {
    let mut found = BTreeMap::new();
    let mut waiting = vec![root];
    while let Some(pid) = waiting.pop() {
        if let Some(stat) = all.get(&pid)
            && found.insert(pid, *stat).is_none()
        {
            let children = all.iter().filter(|(_, stat)| stat.parent == pid);
            waiting.extend(children.map(|(child, _)| *child));
        }
    }
    found
}

fn resident(smaps: &str) -> Option<u64> {
    let line = smaps.lines().find_map(|line| line.strip_prefix("Rss:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_stat_fields_are_read_after_the_process_name() {
        let line = "77 (a) b (c) S 12 77 77 0 -1 4194304 1 2 3 4 250 50 7 8 20 0 1 0 9 10 11";
        assert_eq!(
            ProcessStat::parse(line),
            Some(ProcessStat {
                parent: 12,
                ticks: 300
            })
        );
        assert_eq!(ProcessStat::parse("77 (a"), None);
    }

    #[test]
    fn process_tree_contains_the_process_and_its_descendants() {
        let stat = |parent| ProcessStat { parent, ticks: 1 };
        let all = BTreeMap::from([(1, stat(0)), (2, stat(1)), (3, stat(2)), (4, stat(1))]);
        let found: Vec<_> = descendants(2, &all).into_keys().collect();
        assert_eq!(found, [2, 3]);
        assert!(descendants(9, &all).is_empty());
    }

    #[test]
    fn resident_memory_is_read_in_bytes() {
        assert_eq!(resident("x\nRss:      12 kB\nPss: 3 kB\n"), Some(12 * 1024));
        assert_eq!(resident(""), None);
    }

    #[test]
    fn every_root_is_counted_and_must_exist() {
        let (own, parent) = (std::process::id(), std::os::unix::process::parent_id());
        let members = ProcessTree::new(&[own, parent]).members().unwrap();
        assert!(members.contains_key(&own) && members.contains_key(&parent));
        let missing = ProcessTree::new(&[own, u32::MAX]).cpu();
        assert!(matches!(missing, Err(BenchError::Process(u32::MAX, _))));
    }

    #[test]
    fn this_process_can_be_observed() {
        let pids = [std::process::id()];
        let tree = ProcessTree::new(&pids);
        assert!(tree.memory().unwrap() > 0);
        tree.cpu().unwrap();
    }
}
