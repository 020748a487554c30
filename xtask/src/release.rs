//! The program of the last release, for the suite that upgrades from it: compiled from its commit, once, and without optimization.

use crate::command;
use crate::workspace::{Workspace, cargo_command};
use anyhow::{Context, Result};
use std::path::PathBuf;
use std::process::Command;

/// Its commit. `ACTORIUM_UPGRADE_FROM` names the program of any other.
const COMMIT: &str = "504d18a";

/// Where the program is.
pub fn program(workspace: &Workspace) -> Result<PathBuf> {
    let program = workspace.target.join("clients").join(format!("actorium-{COMMIT}"));
    if program.is_file() {
        return Ok(program);
    }
    println!("compiling actorium as of {COMMIT} (once; it takes minutes)");
    let source = workspace.target.join(format!("source-{COMMIT}"));
    let (archive, target) = (source.join("source.tar"), source.join("target"));
    std::fs::create_dir_all(&source)?;
    let mut git = Command::new("git");
    git.current_dir(&workspace.root)
        .args(["archive", COMMIT, "-o"])
        .arg(&archive);
    command::run(&mut git).context("a shallow clone lacks the release: `git fetch --unshallow`")?;
    tar::Archive::new(std::fs::File::open(archive)?).unpack(&source)?;
    // From this workspace's folder, so that cargo finds the RocksDB that is there.
    let mut build = cargo_command(workspace)?;
    build
        .args(["build", "--locked", "--package", "node", "--manifest-path"])
        .arg(source.join("Cargo.toml"))
        .env("CARGO_TARGET_DIR", &target)
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_PROFILE_DEV_DEBUG", "none")
        .env("CARGO_PROFILE_DEV_DEBUG_ASSERTIONS", "false");
    command::run(&mut build)?;
    std::fs::rename(target.join("debug/actorium"), &program)?;
    std::fs::remove_dir_all(&source)?;
    Ok(program)
}
