//! cgroups of pods and containers on v1, v2 and mixed machines: where each controller lives, groups below our own parent,
//! limits, the kill of all that is inside. Called by the node's side (`linux`). It never touches a group outside
//! `cgroup_parent`, and it names groups from the hierarchies' roots, wherever the node process itself lives.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use protocol::devices::DeviceNode;
use protocol::runtime::{ResourceLimits, RuntimeError};

use crate::container::{CgroupEntry, CgroupMount};
use files::configuration;

mod devices;
mod hierarchies;
mod huge_pages;
mod limits;

pub use hierarchies::{ControllerKind, Hierarchies, Hierarchy};
pub(crate) use limits::cpu_quota_us;
pub use limits::{cpu_shares, cpu_weight};

/// How long the removal of a group waits for its last process to be reaped.
const EMPTY_TIMEOUT: Duration = Duration::from_secs(10);

/// A handle to one group in all hierarchies.
#[derive(Clone, Debug)]
pub struct Group {
    hierarchies: Hierarchies,
    path: String,
}

fn refused(operation: String, error: &dyn std::error::Error) -> RuntimeError {
    let reason = match error.source() {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    };
    RuntimeError::Kernel { operation, reason }
}

/// In a container, what looks like the root of v2 is a group like any other, which hands no controller on while it has processes of its
/// own. They move to a group beside the pods', under the same limits of the container. The machine's own root has no type, and stays as it is.
fn vacate(root: &Path) -> Result<(), RuntimeError> {
    /// Processes may start others while they are moved.
    const ROUNDS_MAX: usize = 10;
    if !root.join("cgroup.type").exists() {
        return Ok(());
    }
    let beside = root.join("init");
    for _ in 0..ROUNDS_MAX {
        let pids = fs::read_to_string(root.join("cgroup.procs")).unwrap_or_default();
        if pids.is_empty() {
            break;
        }
        fs::create_dir_all(&beside)
            .map_err(|error| refused(format!("mkdir of cgroup {}", beside.display()), &error))?;
        for pid in pids.lines() {
            let _ = fs::write(beside.join("cgroup.procs"), pid); // it may have ended
        }
    }
    Ok(())
}

impl Group {
    fn directory(&self, hierarchy: &Hierarchy) -> PathBuf {
        hierarchy.root.join(&self.path)
    }

    /// The distinct directories that the group has.
    fn directories(&self) -> Vec<(PathBuf, bool)> {
        self.distinct(self.hierarchies.used())
    }

    /// The same, with those where it may have been by another setting of the machine, or for one device.
    fn possible_directories(&self) -> Vec<(PathBuf, bool)> {
        self.distinct(self.hierarchies.found.iter())
    }

    fn distinct<'a>(&self, hierarchies: impl Iterator<Item = &'a Hierarchy>) -> Vec<(PathBuf, bool)> {
        let mut directories: Vec<(PathBuf, bool)> = Vec::new();
        for hierarchy in hierarchies {
            let directory = self.directory(hierarchy);
            if !directories.iter().any(|(known, _)| *known == directory) {
                directories.push((directory, hierarchy.v2));
            }
        }
        directories
    }

    /// Its path from the hierarchies' roots.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// A group below this one.
    pub fn below(&self, name: &str) -> Group {
        Group {
            hierarchies: self.hierarchies.clone(),
            path: format!("{}/{name}", self.path),
        }
    }

    /// Makes the group, in v2 with the controllers enabled on the way down. An existing one is kept.
    ///
    /// # Errors
    /// The kernel refuses it.
    pub fn create(&self) -> Result<(), RuntimeError> {
        for (directory, v2) in self.directories() {
            if v2 {
                self.enable_controllers(&directory)?;
            }
            fs::create_dir_all(&directory)
                .map_err(|error| refused(format!("mkdir of cgroup {}", directory.display()), &error))?;
        }
        Ok(())
    }

    /// Writes `cgroup.subtree_control` from the hierarchy's root to the group's parent, where it is not set already.
    fn enable_controllers(&self, directory: &Path) -> Result<(), RuntimeError> {
        let here: Vec<&Hierarchy> = self
            .hierarchies
            .used()
            .filter(|found| found.v2 && directory.starts_with(&found.root))
            .collect();
        let Some(root) = here.first().map(|hierarchy| hierarchy.root.clone()) else {
            return Ok(());
        };
        let mut level = root.clone();
        for component in Path::new(&self.path).components() {
            let control = level.join("cgroup.subtree_control");
            let enabled = fs::read_to_string(&control).unwrap_or_default();
            for hierarchy in &here {
                let name = hierarchy.controller.name();
                if !enabled.split_whitespace().any(|known| known == name) {
                    vacate(&root)?;
                    fs::write(&control, format!("+{name}"))
                        .map_err(|error| refused(format!("+{name} in {}", control.display()), &error))?;
                }
            }
            level.push(component);
            fs::create_dir_all(&level)
                .map_err(|error| refused(format!("mkdir of cgroup {}", level.display()), &error))?;
        }
        Ok(())
    }

    /// Sets limits. What is not limited stays as it is, but for a container's huge pages: it has none of a size that is not
    /// named.
    ///
    /// # Errors
    /// The kernel refuses a value.
    pub fn limit(&self, limits: &ResourceLimits, is_container: bool) -> Result<(), RuntimeError> {
        for hierarchy in self.hierarchies.used() {
            let at = (hierarchy.controller, self.directory(hierarchy), hierarchy.v2);
            limits::set(at, limits, is_container, &self.hierarchies.huge_pages).map_err(|error| {
                let operation = format!("{} limit of cgroup {}", hierarchy.controller.name(), self.path);
                refused(operation, error.as_ref())
            })?;
        }
        Ok(())
    }

    /// Refuses what a container may not do with devices that it got. Returns the file by which a process enters one more group, where
    /// that is needed for it.
    ///
    /// # Errors
    /// A device is not there, or the kernel cannot refuse it.
    pub fn restrict_devices(&self, nodes: &[DeviceNode]) -> Result<Option<PathBuf>, RuntimeError> {
        let mut refusals = Vec::new();
        for node in nodes {
            let refusal = devices::Refusal::of(node)
                .map_err(|error| configuration(format!("the device {}: {error}", node.host_path.display())))?;
            refusals.extend(refusal);
        }
        if refusals.is_empty() {
            return Ok(None);
        }
        let failed = |error: io::Error| refused(format!("rules for devices of cgroup {}", self.path), &error);
        let mut found = self.hierarchies.found.iter();
        if let Some(hierarchy) = found.find(|found| found.controller == ControllerKind::Devices) {
            let directory = self.directory(hierarchy);
            fs::create_dir_all(&directory).map_err(failed)?;
            devices::refuse_v1(&directory, &refusals).map_err(failed)?;
            return Ok(Some(directory.join("tasks")));
        }
        let v2 = self.directories().into_iter().find(|(_, v2)| *v2);
        let (directory, _) = v2.ok_or_else(|| configuration("this machine has no cgroups that restrict devices"))?;
        devices::refuse_v2(&directory, &refusals).map_err(failed)?;
        Ok(None)
    }

    /// The memory that its processes use and that the kernel cannot take back at once: usage without inactive pages of files,
    /// as the kubelet counts it. `None` when the group does not exist.
    pub fn working_set_bytes(&self) -> Option<u64> {
        let mut found = self.hierarchies.found.iter();
        let hierarchy = found.find(|hierarchy| hierarchy.controller == ControllerKind::Memory)?;
        let directory = self.directory(hierarchy);
        let (usage, inactive) = if hierarchy.v2 {
            ("memory.current", "inactive_file ")
        } else {
            ("memory.usage_in_bytes", "total_inactive_file ")
        };
        let used: u64 = fs::read_to_string(directory.join(usage)).ok()?.trim().parse().ok()?;
        let stat = fs::read_to_string(directory.join("memory.stat")).unwrap_or_default();
        let inactive = stat
            .lines()
            .find_map(|line| line.strip_prefix(inactive)?.parse::<u64>().ok());
        Some(used.saturating_sub(inactive.unwrap_or(0)))
    }

    /// What a process needs to enter, and where its OOM kills are counted.
    pub fn entry(&self) -> CgroupEntry {
        let mut entry = CgroupEntry::default();
        for (directory, v2) in self.directories() {
            if v2 {
                entry.unified = Some(directory);
            } else {
                entry.task_files.push(directory.join("tasks"));
            }
        }
        entry.mounts = self.mounts();
        entry.oom_events = self
            .hierarchies
            .used()
            .find(|hierarchy| hierarchy.controller == ControllerKind::Memory)
            .map(|hierarchy| {
                self.directory(hierarchy).join(if hierarchy.v2 {
                    "memory.events"
                } else {
                    "memory.oom_control"
                })
            });
        entry
    }

    /// How a container sees its groups at `/sys/fs/cgroup`: one mount on v2, one per v1 hierarchy.
    fn mounts(&self) -> Vec<CgroupMount> {
        let mut mounts: Vec<CgroupMount> = Vec::new();
        for hierarchy in self.hierarchies.used() {
            let name = hierarchy
                .root
                .file_name()
                .map(|name| name.to_string_lossy().into_owned())
                .unwrap_or_default();
            let is_pure = hierarchy.v2 && self.hierarchies.used().all(|other| other.root == hierarchy.root);
            let mount = CgroupMount {
                directory: if is_pure { String::new() } else { name },
                v2: hierarchy.v2,
                options: if hierarchy.v2 {
                    String::new()
                } else {
                    hierarchy.controllers.clone()
                },
            };
            if !mounts.contains(&mount) {
                mounts.push(mount);
            }
        }
        mounts
    }

    /// Pids in the group and below, in every hierarchy.
    pub fn processes(&self) -> Vec<i32> {
        let mut pids = Vec::new();
        for (directory, _) in self.possible_directories() {
            collect_processes(&directory, &mut pids);
        }
        pids.sort_unstable();
        pids.dedup();
        pids
    }

    /// Kills all that is inside, and waits until nothing is left. Blocking.
    ///
    /// # Errors
    /// Something is left after a bound (a process in an uninterruptible wait).
    pub fn kill_all(&self) -> Result<(), RuntimeError> {
        let deadline = Instant::now() + EMPTY_TIMEOUT;
        let mut wait = Duration::from_micros(200);
        // No new processes, so that the kill catches up with a fork bomb.
        for hierarchy in self
            .hierarchies
            .found
            .iter()
            .filter(|found| found.controller == ControllerKind::Pids)
        {
            let _ = fs::write(self.directory(hierarchy).join("pids.max"), "0"); // a group that is gone has no processes
        }
        loop {
            for (directory, v2) in self.possible_directories() {
                if v2 {
                    let _ = fs::write(directory.join("cgroup.kill"), "1"); // older kernels: killed one by one below
                }
            }
            let pids = self.processes();
            if pids.is_empty() {
                return Ok(());
            }
            for pid in &pids {
                let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL); // it may have ended since
            }
            if Instant::now() > deadline {
                return Err(RuntimeError::Kernel {
                    operation: format!("kill of cgroup {}", self.path),
                    reason: format!(
                        "{} processes do not end (first pid {}): see their wchan",
                        pids.len(),
                        pids[0]
                    ),
                });
            }
            std::thread::sleep(wait);
            wait = (wait * 2).min(Duration::from_millis(20));
        }
    }

    /// Removes the group and those below it. Blocking; absent is fine.
    ///
    /// # Errors
    /// A group stays busy.
    pub fn remove(&self) -> Result<(), RuntimeError> {
        let deadline = Instant::now() + EMPTY_TIMEOUT;
        for (directory, _) in self.possible_directories() {
            loop {
                match remove_tree(&directory) {
                    Ok(()) => break,
                    Err(error) if error.raw_os_error() == Some(Errno::EBUSY as i32) && Instant::now() < deadline => {
                        std::thread::sleep(Duration::from_millis(1)); // its last process is being reaped
                    }
                    Err(error) => return Err(refused(format!("rmdir of cgroup {}", directory.display()), &error)),
                }
            }
        }
        Ok(())
    }

    /// Removes the groups above this one that hold nothing, up to the hierarchies' roots.
    pub fn remove_empty_ancestors(&self) {
        for hierarchy in &self.hierarchies.found {
            let mut above = Path::new(&self.path).parent();
            while let Some(path) = above.filter(|path| !path.as_os_str().is_empty()) {
                if fs::remove_dir(hierarchy.root.join(path)).is_err() {
                    break; // another node's group is in it, or it is gone
                }
                above = path.parent();
            }
        }
    }

    /// Removes what another runtime has made for it in hierarchies that are not used here, and the groups above that hold nothing.
    pub fn remove_elsewhere(&self) {
        let mountinfo = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        for line in mountinfo.lines().filter(|line| line.contains(" - cgroup")) {
            let Some(root) = line.split(' ').nth(4).map(Path::new) else {
                continue;
            };
            if self.hierarchies.found.iter().any(|found| found.root == root)
                || remove_tree(&root.join(&self.path)).is_err()
            {
                continue;
            }
            let above = Path::new(&self.path).ancestors().skip(1);
            // The first that cannot be removed holds another group, or is not there.
            let _ = above
                .take_while(|path| !path.as_os_str().is_empty())
                .try_for_each(|path| fs::remove_dir(root.join(path)));
        }
    }

    /// Whether it exists in any hierarchy.
    pub fn exists(&self) -> bool {
        self.possible_directories()
            .iter()
            .any(|(directory, _)| directory.exists())
    }

    /// Groups directly below.
    pub fn children(&self) -> Vec<String> {
        let mut names: Vec<String> = self
            .possible_directories()
            .iter()
            .flat_map(|(directory, _)| fs::read_dir(directory).into_iter().flatten().flatten())
            .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect();
        names.sort();
        names.dedup();
        names
    }
}

fn collect_processes(directory: &Path, pids: &mut Vec<i32>) {
    let text = fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
    // 0 is a process that this pid namespace cannot see.
    pids.extend(
        text.lines()
            .filter_map(|line| line.parse::<i32>().ok())
            .filter(|pid| *pid > 0),
    );
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            collect_processes(&entry.path(), pids);
        }
    }
}

fn remove_tree(directory: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    for entry in entries.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_tree(&entry.path())?;
        }
    }
    match fs::remove_dir(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
