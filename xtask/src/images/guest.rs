//! The virtual machine of the suite `cgroup2`: Debian's cloud kernel, which has cgroups of version 2 alone, and AppArmor. Its disk is made of
//! Debian's packages and of files of this machine, at their own paths: so programs of tests find there what they know.
//!
//! `suites` builds it, and the suite boots it in qemu. It is made anew each time, which takes seconds.

use super::layer::{Node, Tree};
use super::{Scratch, debian, programs};
use crate::command;
use crate::system_packages::{self, Purpose};
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// What the programs of a node and its tests need, and the C++ library that RocksDB does.
const PACKAGES: [&str; 12] = [
    "apparmor",
    "bash",
    "busybox-static",
    "iproute2",
    "iputils-ping",
    "kmod",
    "libc-bin",
    "libstdc++6",
    "mount",
    "nftables",
    "tar",
    "util-linux",
];

/// What only packages' own scripts need.
const WITHOUT: [&str; 14] = [
    "adduser",
    "base-files",
    "debconf",
    "debianutils",
    "dpkg",
    "dracut",
    "init-system-helpers",
    "initramfs-tools",
    "linux-base",
    "login",
    "passwd",
    "perl-base",
    "tzdata",
    "util-linux-extra",
];

/// The module by which the kernel has its disk.
const DISK_MODULE: &str = "virtio_blk.ko.xz";

/// Room for what the tests write.
const DISK_SIZE: &str = "6G";

/// Makes the kernel, the initramfs and the disk of a machine in `directory`: files named so. `files` are copied, files or folders;
/// `job` is a script of what the machine does when it has booted.
pub fn build<'f>(directory: &Path, files: impl IntoIterator<Item = &'f Path>, job: &str) -> Result<()> {
    system_packages::ensure(&[Purpose::Guest])?;
    std::fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    let tree = packages(directory)?;
    let kernel = tree
        .files("boot/vmlinuz-")
        .next()
        .context("the package of the kernel has none")?;
    std::fs::write(directory.join("kernel"), kernel.1)?;
    let version = kernel.0.trim_start_matches("boot/vmlinuz-").to_owned();
    initramfs(&tree, &version, directory)?;

    let root = Scratch::new(directory, "root")?;
    tree.unpack(&root.0)?;
    command::run(Command::new("chroot").arg(&root.0).args(["/usr/sbin/depmod", &version]))?;
    for file in files {
        let place = root.0.join(file.strip_prefix("/").unwrap_or(file));
        std::fs::create_dir_all(place.parent().context("a file has a folder")?)?;
        command::run(Command::new("cp").args(["-aT"]).arg(file).arg(&place))?;
    }
    script(&root.0.join("guest/init"), include_str!("guest/init.sh"))?;
    script(&root.0.join("guest/job"), job)?;
    let disk = directory.join("disk");
    let _ = std::fs::remove_file(&disk); // mke2fs makes it
    let mut format = Command::new("mke2fs");
    // It lives for one run: a journal would only cost.
    format.args(["-q", "-t", "ext4", "-O", "^has_journal", "-m", "0", "-d"]);
    command::run(format.arg(&root.0).arg(&disk).arg(DISK_SIZE))
}

fn packages(directory: &Path) -> Result<Tree> {
    // Debian 12's usual kernel is too old for pods with users of their own; later releases have no other.
    let architecture = debian::architecture()?;
    let newer = format!("linux-image-6.12-cloud-{architecture}");
    let is_there = command::capture(Command::new("apt-cache").args(["show", &newer]))?
        .status
        .success();
    let kernel = if is_there {
        newer
    } else {
        format!("linux-image-cloud-{architecture}")
    };
    let wanted: Vec<String> = PACKAGES.iter().map(ToString::to_string).chain([kernel]).collect();
    let without = WITHOUT.map(str::to_owned);
    let packages: BTreeSet<String> = debian::closure(&wanted, &without)?;
    let mut tree = Tree::skeleton();
    for file in debian::download(&packages, &directory.join(".packages"))? {
        tree.add_package(&file)?;
    }
    programs::link_applets(&mut tree, "usr/bin/busybox", directory)?;
    Ok(tree)
}

/// Writes the small root from which the kernel finds its disk.
fn initramfs(tree: &Tree, version: &str, directory: &Path) -> Result<()> {
    let mut small = Tree::default();
    for folder in ["dev", "disk"] {
        small.insert(folder, Node::Directory(0o755));
    }
    small.insert("init", Node::File(0o755, include_bytes!("guest/initramfs.sh").to_vec()));
    let busybox = tree.node("usr/bin/busybox").context("busybox has no program")?;
    small.insert("bin/busybox", busybox.clone());
    let modules = format!("usr/lib/modules/{version}/");
    let (_, module) = tree
        .files(&modules)
        .find(|(path, _)| path.ends_with(DISK_MODULE))
        .with_context(|| format!("the kernel {version} has no module {DISK_MODULE}"))?;
    small.insert("disk.ko.xz", Node::File(0o644, module.to_vec()));
    let root = Scratch::new(directory, "initramfs")?;
    small.unpack(&root.0)?;
    let file = std::fs::File::create(directory.join("initramfs"))?;
    let packing = "find . | busybox cpio -o -H newc";
    let mut pack = Command::new("sh");
    command::run(
        pack.args(["-c", packing])
            .current_dir(&root.0)
            .stdout(file)
            .stderr(Stdio::null()),
    )
}

fn script(path: &Path, text: &str) -> Result<()> {
    std::fs::create_dir_all(path.parent().context("a script has a folder")?)?;
    std::fs::write(path, text)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).context("its mode cannot be set")
}

/// A word of a shell, whatever is in it.
pub fn quoted(word: &OsStr) -> String {
    format!("'{}'", word.to_string_lossy().replace('\'', r"'\''"))
}

/// The lines of a job that run a program of tests in a folder, and say how it ended.
pub fn run_tests(name: &str, program: &Path, folder: &Path, arguments: &[&str]) -> String {
    let words: Vec<String> = arguments.iter().map(|word| quoted(OsStr::new(word))).collect();
    let [program, folder] = [program, folder].map(|path| quoted(path.as_os_str()));
    format!(
        "mkdir -p {folder}; cd {folder}\nCARGO_MANIFEST_DIR={folder} {program} {} 2>&1\necho \"guest: {name} ended with $?\"\n",
        words.join(" ")
    )
}

/// Lines of a job that run others as if in a privileged container.
pub fn contained(lines: &str) -> String {
    format!(
        "{}contained {}\n",
        include_str!("guest/contained.sh"),
        quoted(OsStr::new(lines))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_says_how_its_programs_ended() {
        let job = run_tests("it's", Path::new("/t/a b"), Path::new("/w"), &["--skip", "x'y"]);
        assert!(
            job.contains("CARGO_MANIFEST_DIR='/w' '/t/a b' '--skip' 'x'\\''y' 2>&1\n"),
            "{job}"
        );
    }
}
