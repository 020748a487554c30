//! Where the agent keeps what the next process is to know of pods: files in the machine's memory, which root alone can read.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use agent::memory::Shelf;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use parking_lot::Mutex;
use protocol::Uid;
use sha2::{Digest, Sha256};

const ALL_NODES: &str = "/run/actorium";

/// The shelf of one node. Nothing is made before there is something to keep.
pub struct RunDirectory {
    path: PathBuf,
    /// Whether it is known to lie in memory; held while a file is written.
    is_ready: Mutex<bool>,
}

impl RunDirectory {
    /// That of a data directory: a machine may have several nodes.
    pub fn of(data_dir: &Path) -> RunDirectory {
        let data_dir = data_dir.canonicalize().unwrap_or_else(|_| data_dir.to_owned());
        let digest = Sha256::digest(data_dir.as_os_str().as_encoded_bytes());
        RunDirectory {
            path: Path::new(ALL_NODES).join(hex::encode(&digest[..8])),
            is_ready: Mutex::new(false),
        }
    }

    /// Leaves nothing of it.
    pub fn remove(self) -> Result<(), String> {
        let _ = umount2(&self.path, MntFlags::MNT_DETACH); // on most machines nothing was mounted
        files::remove_tree(&self.path).map_err(|error| format!("{}: {error}", self.path.display()))?;
        let _ = fs::remove_dir(ALL_NODES); // it stays for other nodes
        Ok(())
    }

    fn folder(&self, pod: &Uid) -> PathBuf {
        self.path.join(hex::encode(pod.as_str()))
    }

    fn write(&self, pod: &Uid, part: &str, bytes: &[u8]) -> io::Result<()> {
        let mut is_ready = self.is_ready.lock();
        if !*is_ready {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
            // In a container, /run may lie on a disk.
            if statfs(&self.path)?.filesystem_type() != TMPFS_MAGIC {
                let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
                mount(Some("tmpfs"), &self.path, Some("tmpfs"), flags, Some("mode=700"))?;
            }
            *is_ready = true;
        }
        let (folder, fresh) = (self.folder(pod), self.path.join("new"));
        fs::write(&fresh, bytes)?;
        fs::create_dir_all(&folder)?;
        fs::rename(fresh, folder.join(part))
    }
}

impl Shelf for RunDirectory {
    fn put(&self, pod: &Uid, part: &str, bytes: &[u8]) {
        if let Err(error) = self.write(pod, part, bytes) {
            self.clear(pod);
            tracing::warn!(%pod, %error, path = %self.path.display(), "after a restart of this process the pod is looked after only once a server answers");
        }
    }

    fn get(&self, pod: &Uid, part: &str) -> Option<Vec<u8>> {
        fs::read(self.folder(pod).join(part)).ok()
    }

    fn pods(&self) -> Vec<Uid> {
        let entries = fs::read_dir(&self.path).into_iter().flatten().flatten();
        let uid = |entry: fs::DirEntry| String::from_utf8(hex::decode(entry.file_name().as_encoded_bytes()).ok()?).ok();
        entries.filter_map(uid).map(Uid::new).collect()
    }

    fn clear(&self, pod: &Uid) {
        let _ = fs::remove_dir_all(self.folder(pod)); // there may be nothing of it
    }
}
