//! The machine's own programs for what the kernel alone does not do: `mount` finds a server's protocol, `losetup` makes a device of a
//! file. Each has a time limit: a server that does not answer must not hold up the node.

use std::ffi::OsStr;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

/// How long anything may take that may wait for a server.
pub(crate) const LIMIT: Duration = Duration::from_secs(100);

/// Runs a program and returns what it printed.
///
/// # Errors
///
/// It is not there, does not end in time, or says that it failed.
pub(crate) async fn run<S: AsRef<OsStr>>(
    program: &str,
    arguments: impl IntoIterator<Item = S>,
) -> Result<String, String> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    let output = match tokio::time::timeout(LIMIT, command.output()).await {
        Err(_) => return Err(format!("{program} did not end within {} seconds", LIMIT.as_secs())),
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => {
            let package = if program.starts_with("mkfs.") {
                "the tools of that file system"
            } else {
                "util-linux"
            };
            return Err(format!("this machine has no program {program}: install {package}"));
        }
        Ok(output) => output.map_err(|error| format!("{program} cannot be run: {error}"))?,
    };
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(format!("{program} failed ({}): {said}", output.status))
}
