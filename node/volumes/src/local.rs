//! Local volumes that have to be mounted before a pod can have their files: a disk, which gets a file system if it has nothing at all, and
//! a directory with `mountOptions`.

use std::ffi::OsStr;
use std::path::Path;

use api::access::Access;
use serde_json::Value;

use crate::programs::run;

/// How a PersistentVolume wants to be mounted.
pub(crate) struct Mounting<'a> {
    /// Empty for whatever is there.
    file_system: &'a str,
    options: Vec<&'a str>,
    is_disk: bool,
}

impl<'a> Mounting<'a> {
    /// `None` where its path serves as it is.
    pub fn of(volume: &'a Value, is_disk: bool) -> Option<Mounting<'a>> {
        let spec = volume.at(&["spec"]);
        let options: Vec<&str> = spec.items("mountOptions").iter().filter_map(Value::as_str).collect();
        let file_system = spec.at(&["local"]).text("fsType");
        (is_disk || !options.is_empty()).then_some(Mounting {
            file_system,
            options,
            is_disk,
        })
    }

    /// Mounts it. A disk that a pod only reads is not formatted.
    pub async fn mount(&self, from: &Path, at: &Path, is_read_only: bool) -> Result<(), String> {
        if self.is_disk && is_blank(from).await? {
            if is_read_only {
                return Err("it has no file system, and is not given one for a pod that only reads".to_owned());
            }
            self.format(from).await?;
        }
        tokio::fs::create_dir_all(at)
            .await
            .map_err(|error| format!("{}: {error}", at.display()))?;
        let how = match (self.is_disk, self.file_system) {
            (false, _) => "--bind".to_owned(),
            (true, "") => "--types=auto".to_owned(),
            (true, named) => format!("--types={named}"),
        };
        let options = format!("--options=defaults,{}", self.options.join(","));
        run(
            "mount",
            [OsStr::new(&how), options.as_ref(), from.as_ref(), at.as_ref()],
        )
        .await
        .map(drop)
    }

    async fn format(&self, disk: &Path) -> Result<(), String> {
        let name = if self.file_system.is_empty() {
            "ext4"
        } else {
            self.file_system
        };
        if !name.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(format!("fsType {name:?} is not the name of a file system"));
        }
        // Nothing is kept back for root: all of it is the claim's.
        let options = name.starts_with("ext").then_some(OsStr::new("-m0"));
        run(&format!("mkfs.{name}"), options.into_iter().chain([disk.as_os_str()])).await?;
        tracing::info!(disk = %disk.display(), file_system = name, "the empty disk of a local volume was formatted");
        Ok(())
    }
}

/// Whether a disk bears no sign of a file system, of partitions or of a RAID. One that cannot be read is an error.
async fn is_blank(disk: &Path) -> Result<bool, String> {
    let signs = run("wipefs", [OsStr::new("--no-act"), disk.as_os_str()]).await?;
    Ok(signs.is_empty())
}
