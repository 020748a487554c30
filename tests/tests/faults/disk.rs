//! A disk of a test's own, which can stall, fill, and lose its power: ext4 in a file.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use nix::mount::{MntFlags, umount2};

/// The file is sparse.
const BYTES: u64 = 1 << 30;

nix::ioctl_readwrite!(freeze, b'X', 119, i32);
nix::ioctl_readwrite!(thaw, b'X', 120, i32);
nix::ioctl_read!(shut_down, b'X', 125, u32);
/// `EXT4_GOING_FLAGS_NOLOGFLUSH`: nothing is written any more, not even the journal.
const AT_ONCE: u32 = 2;

pub struct Disk {
    at: PathBuf,
}

pub fn run(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}

impl Disk {
    pub fn mounted_at(at: PathBuf) -> Disk {
        fs::create_dir_all(&at).expect("a mount point");
        let disk = Disk { at };
        File::create(disk.image())
            .and_then(|file| file.set_len(BYTES))
            .expect("an image");
        run(Command::new("mkfs.ext4").args(["-q", "-m0"]).arg(disk.image()));
        disk.mount();
        disk
    }

    fn image(&self) -> PathBuf {
        self.at.with_extension("img")
    }

    /// What nobody syncs stays unwritten for as long as the kernel lets it.
    fn mount(&self) {
        run(Command::new("mount")
            .args(["-o", "loop,commit=300"])
            .arg(self.image())
            .arg(&self.at));
    }

    /// What is done here must never hit the machine's own disk.
    fn root(&self) -> File {
        let root = File::open(&self.at).expect("the mount point");
        assert_ne!(
            root.metadata().unwrap().dev(),
            self.image().metadata().unwrap().dev(),
            "it is not mounted"
        );
        root
    }

    /// Every write waits for so long.
    pub fn stall(&self, time: Duration) {
        let root = self.root();
        // SAFETY: the descriptor is open, and the argument is not read.
        unsafe { freeze(root.as_raw_fd(), &mut 0) }.expect("the disk stalls");
        std::thread::sleep(time);
        // SAFETY: as above.
        unsafe { thaw(root.as_raw_fd(), &mut 0) }.expect("the disk goes on");
    }

    /// Takes all room but for so many bytes, until the file is dropped.
    pub fn fill(&self, left: u64) -> File {
        let room = nix::sys::statvfs::fstatvfs(self.root()).expect("its size");
        let filling = tempfile::tempfile_in(&self.at).expect("a file");
        let bytes = (room.blocks_available() * room.fragment_size()).saturating_sub(left);
        match nix::fcntl::posix_fallocate(&filling, 0, bytes as i64) {
            Ok(()) | Err(nix::Error::ENOSPC) => filling,
            Err(error) => panic!("the disk does not fill: {error}"),
        }
    }

    /// Drops all that was not synced. Nobody may have files open.
    pub fn lose_power(&self) {
        // SAFETY: the descriptor is open, and the argument is the number that the call reads.
        unsafe { shut_down(self.root().as_raw_fd(), &mut { AT_ONCE }) }.expect("the disk stops");
        tests::wait_for("the disk is unmounted", Duration::from_secs(10), || {
            umount2(&self.at, MntFlags::empty()).map_err(|error| error.to_string())
        });
        self.mount();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = umount2(&self.at, MntFlags::MNT_DETACH);
    }
}
