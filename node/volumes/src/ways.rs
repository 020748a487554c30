//! Making a volume there for a pod, and taking it away, for each way. All of it can be repeated.

use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use protocol::Uid;
use protocol::runtime::PodIdentity;
use protocol::volumes::node_disk::{COPY_OF, MADE_BYTES, PROBLEM, SIZE_IS_ENFORCED, volume_key};
use protocol::volumes::{PublishedVolume, Source, VolumeError, VolumeUsage, WantedVolume};
use serde_json::Value;
use tokio::sync::OwnedMutexGuard;

use crate::disks::Place;
use crate::edits::{self, Edit};
use crate::local::Mounting;
use crate::programs::{self, run};
use crate::records::Record;
use crate::release::{is_mounted, unmount};
use crate::source::{LOCAL, Way, capacity};
use crate::{Shared, USAGE_LIMIT, loops};

fn failed(problem: impl ToString) -> VolumeError {
    VolumeError::Failed(problem.to_string())
}

impl Shared {
    /// Makes a volume there. Returns whether its files are to be given to the pod's group.
    pub(crate) async fn make(
        &self,
        pod: &PodIdentity,
        wanted: &WantedVolume,
        way: &Way,
    ) -> Result<(PublishedVolume, bool), VolumeError> {
        let (path, is_block) = match way {
            Way::Csi(volume) => return self.csi.publish(pod, wanted, volume).await,
            Way::Disk { handle, is_block } => {
                let Source::Persistent { volume, .. } = &wanted.source else {
                    return Err(failed("a volume on the node's disk has a PersistentVolume"));
                };
                let place = self.on_disk(handle, volume, *is_block).await?;
                match place.is_block {
                    true => (loops::attach(&place.path).await.map_err(VolumeError::NotMapped)?, true),
                    false => (place.path, false),
                }
            }
            Way::Path { path, kind, is_block } => {
                let has_local_files = kind == LOCAL && !is_block;
                let (kind, as_block) = (kind.clone(), *is_block);
                let checked = self
                    .asking
                    .ask(path, programs::LIMIT, move |path| Ok(check_path(path, &kind, as_block)));
                let unanswered =
                    |error: io::Error| failed(format!("path \"{}\" cannot be used: {error}", path.display()));
                let is_disk = checked.await.map_err(unanswered)??;
                match has_local_files {
                    true => (self.local_files(pod, wanted, path, is_disk).await?, false),
                    false => (path.clone(), *is_block),
                }
            }
            Way::Nfs { from, options } => {
                let target = self.mount_point(&pod.uid, &wanted.name);
                mount(from, &target, options).await?;
                (target, false)
            }
        };
        let published = PublishedVolume {
            path,
            is_block,
            read_only: wanted.read_only,
            group: None,
        };
        Ok((published, way.takes_group() && !wanted.read_only))
    }

    /// Where the files of a local volume are for a pod.
    async fn local_files(
        &self,
        pod: &PodIdentity,
        wanted: &WantedVolume,
        path: &Path,
        is_disk: bool,
    ) -> Result<PathBuf, VolumeError> {
        let Source::Persistent { volume, .. } = &wanted.source else {
            return Err(failed("a local volume has a PersistentVolume"));
        };
        let Some(mounting) = Mounting::of(volume, is_disk) else {
            return Ok(path.to_owned());
        };
        // Two pods must not both find it blank.
        let _turn = self.volumes.take(path.display().to_string()).await;
        let target = self.mount_point(&pod.uid, &wanted.name);
        if !is_mounted(&target).await? {
            let mounted = mounting.mount(path, &target, wanted.read_only).await;
            mounted.map_err(|why| failed(format!("MountVolume.MountDevice failed for {}: {why}", path.display())))?;
        }
        Ok(target)
    }

    /// A volume of this node's disk. The first time it is made, and its object is told before a pod can write to it.
    pub(crate) async fn on_disk(&self, handle: &str, volume: &Value, is_block: bool) -> Result<Place, VolumeError> {
        let _turn = self.volumes.take(handle.to_owned()).await;
        let name = volume["metadata"]["name"].as_str().unwrap_or_default();
        let is_told = |volume: &Value| !volume["metadata"]["annotations"][MADE_BYTES].is_null();
        let present = self.disk(handle, |disks, handle| disks.find(handle)).await?;
        if let Some(place) = present.clone().filter(|_| is_told(volume)) {
            return Ok(place);
        }
        // What the pod's actor has read may be older than what this node has written.
        let stored = self.store.read(&volume_key(name)).await;
        let stored = stored.map_err(|error| VolumeError::Waiting(format!("volume {name} cannot be read: {error}")))?;
        let stored = stored.and_then(|object| object.value().ok());
        let stored = stored.ok_or_else(|| failed(format!("PersistentVolume {name} does not exist any more")))?;
        if present.is_none() && is_told(&stored) {
            let root = self.settings.data_dir.display();
            return Err(failed(format!(
                "the data of volume {name} were on this node's disk, and are not there any more ({root}/disk/{handle}). Bring them \
                 back, or delete the claim to begin with an empty volume"
            )));
        }
        let bytes = capacity(&stored);
        let original = stored["spec"]["csi"]["volumeAttributes"][COPY_OF]
            .as_str()
            .map(str::to_owned);
        let _turn_of_original = match &original {
            Some(original) => Some(self.hold_still(original).await?),
            None => None,
        };
        let place = self
            .disk(handle, move |disks, handle| {
                disks.make(handle, bytes, is_block, original.as_deref())
            })
            .await?;
        self.tell_size(name, bytes).await.map_err(VolumeError::Waiting)?;
        Ok(place)
    }

    /// Keeps a volume as it is while it is copied. A device and a subvolume are copied in one moment; the files of another directory are
    /// not, so that no pod may write to them meanwhile.
    async fn hold_still(&self, handle: &str) -> Result<OwnedMutexGuard<()>, VolumeError> {
        let turn = self.volumes.take(handle.to_owned()).await;
        let is_it = |way: &Way| matches!(way, Way::Disk { handle: other, .. } if other == handle);
        if self.records.any(is_it)
            && !self
                .disk(handle, |disks, handle| disks.is_copied_at_once(handle))
                .await?
        {
            return Err(VolumeError::Waiting(format!(
                "volume {handle} is copied when no pod has it: end those that use it for a moment"
            )));
        }
        Ok(turn)
    }

    /// Notes in a volume's object which size its data have.
    pub(crate) async fn tell_size(&self, name: &str, bytes: u64) -> Result<(), String> {
        let is_enforced = self.disks.is_enforced().to_string();
        let told = edits::change(self.store.as_ref(), &volume_key(name), |volume| {
            let annotations = api::access::object_mut(api::access::object_mut(volume, "metadata"), "annotations");
            annotations[MADE_BYTES] = bytes.to_string().into();
            annotations[SIZE_IS_ENFORCED] = is_enforced.as_str().into();
            api::access::remove(annotations, PROBLEM);
        })
        .await?;
        match told {
            Edit::Is(_) => Ok(()),
            Edit::Absent => Err(format!("PersistentVolume {name} does not exist any more")),
        }
    }

    /// Notes in a volume's object why its data are not what it asks for.
    pub(crate) async fn tell_problem(&self, name: &str, problem: &str) -> Result<(), VolumeError> {
        let key = volume_key(name);
        let told = edits::change(self.store.as_ref(), &key, |volume| {
            let annotations = api::access::object_mut(api::access::object_mut(volume, "metadata"), "annotations");
            annotations[PROBLEM] = problem.into();
        });
        told.await.map(drop).map_err(VolumeError::Waiting)
    }

    /// Works on the disk, away from the threads that serve others.
    pub(crate) async fn disk<T: Send + 'static>(
        &self,
        handle: &str,
        work: impl FnOnce(&crate::disks::Disks, &str) -> io::Result<T> + Send + 'static,
    ) -> Result<T, VolumeError> {
        let (disks, name) = (Arc::clone(&self.disks), handle.to_owned());
        let done = tokio::task::spawn_blocking(move || work(&disks, &name)).await;
        let done = done.unwrap_or_else(|error| Err(io::Error::other(error)));
        done.map_err(|error| match files::is_disk_full(&error) {
            true => failed(format!(
                "volume {handle}: this node's disk is full ({}). It is tried again: delete what nobody needs there",
                self.settings.data_dir.display()
            )),
            false => failed(format!("volume {handle} on this node's disk: {error}")),
        })
    }

    fn mount_point(&self, pod: &Uid, name: &str) -> PathBuf {
        self.settings.data_dir.join("mounts").join(pod.as_str()).join(name)
    }

    /// Takes a volume of a pod away.
    pub(crate) async fn take_away(&self, pod: &Uid, name: &str, record: &Record) -> Result<(), VolumeError> {
        match &record.way {
            Way::Disk { is_block: false, .. } => Ok(()),
            Way::Disk { handle, .. } => {
                let _turn = self.volumes.take(handle.clone()).await;
                let is_it = |way: &Way| matches!(way, Way::Disk { handle: other, .. } if other == handle);
                if self.records.any_but(pod, name, is_it) {
                    return Ok(());
                }
                match self.disk(handle, |disks, handle| disks.find(handle)).await? {
                    Some(place) => loops::detach(&place.path).await.map_err(failed),
                    None => Ok(()),
                }
            }
            Way::Nfs { .. } | Way::Path { .. } => {
                let target = self.mount_point(pod, name);
                unmount(&target).await?;
                if let Err(error) = tokio::fs::remove_dir(&target).await
                    && error.kind() != io::ErrorKind::NotFound
                {
                    return Err(failed(format!("{}: {error}", target.display())));
                }
                if let Some(above) = target.parent() {
                    let _ = tokio::fs::remove_dir(above).await; // not before the pod's last one
                }
                Ok(())
            }
            Way::Csi(volume) => {
                let is_it = |way: &Way| matches!(way, Way::Csi(other) if other.in_use() == volume.in_use());
                self.csi
                    .unpublish(pod, volume, || !self.records.any_but(pod, name, is_it))
                    .await
            }
        }
    }

    pub(crate) async fn usage(&self, pod: &Uid, record: &Record) -> Option<VolumeUsage> {
        if let Way::Csi(volume) = &record.way
            && let Some(usage) = self.csi.usage(pod, volume).await
        {
            return Some(usage);
        }
        let published = record.published.clone().filter(|published| !published.is_block)?;
        let asked = self
            .asking
            .ask(&published.path, USAGE_LIMIT, |path| Ok(of_file_system(path)));
        asked.await.ok()?
    }
}

/// What a directory's file system says; with a project quota that is the directory's own size.
fn of_file_system(path: &Path) -> Option<VolumeUsage> {
    let facts = nix::sys::statvfs::statvfs(path).ok()?;
    let block = facts.fragment_size();
    Some(VolumeUsage {
        claim: None,
        capacity_bytes: facts.blocks() * block,
        used_bytes: facts.blocks().saturating_sub(facts.blocks_free()) * block,
        available_bytes: facts.blocks_available() * block,
        inodes: facts.files(),
        inodes_used: facts.files().saturating_sub(facts.files_free()),
    })
}

/// Checks a path of the node, or makes it where its type asks for that. Says whether it is a disk.
fn check_path(path: &Path, kind: &str, is_block: bool) -> Result<bool, VolumeError> {
    if !path.is_absolute() {
        return Err(failed(format!("path {} must be absolute", path.display())));
    }
    let found = match fs::metadata(path) {
        Err(error)
            if error.kind() == io::ErrorKind::NotFound && matches!(kind, "" | "DirectoryOrCreate") && !is_block =>
        {
            // Without a type as well: container runtimes do so.
            return fs::create_dir_all(path)
                .map(|()| false)
                .map_err(|error| failed(format!("hostPath {} cannot be made: {error}", path.display())));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound && kind == "FileOrCreate" => {
            return fs::File::create_new(path)
                .map(|_| false)
                .map_err(|error| failed(format!("hostPath {} cannot be made: {error}", path.display())));
        }
        Err(error) => return Err(failed(format!("path \"{}\" cannot be used: {error}", path.display()))),
        Ok(facts) => facts.file_type(),
    };
    let wanted = match kind {
        _ if is_block => found.is_block_device(),
        "" => true,
        "Directory" | "DirectoryOrCreate" => found.is_dir(),
        LOCAL => found.is_dir() || found.is_block_device(),
        "File" | "FileOrCreate" => found.is_file(),
        "Socket" => found.is_socket(),
        "CharDevice" => found.is_char_device(),
        "BlockDevice" => found.is_block_device(),
        _ => false,
    };
    let expected = match kind {
        _ if is_block => "a block device",
        LOCAL => "a directory or a disk",
        other => other,
    };
    let refusal = || {
        failed(format!(
            "hostPath type check failed: {} is not {expected}",
            path.display()
        ))
    };
    wanted.then_some(found.is_block_device()).ok_or_else(refusal)
}

async fn mount(from: &str, target: &Path, options: &[String]) -> Result<(), VolumeError> {
    // Asked first: a server that is away would hold up whoever looks at the directory.
    if is_mounted(target).await? {
        return Ok(());
    }
    tokio::fs::create_dir_all(target).await.map_err(failed)?;
    let options = options.join(",");
    let mut arguments = vec!["-t".into(), "nfs".into()];
    if !options.is_empty() {
        arguments.extend(["-o".into(), options]);
    }
    arguments.extend([from.to_owned(), target.display().to_string()]);
    run("mount", arguments).await.map(drop).map_err(|problem| {
        failed(format!(
            "MountVolume.SetUp failed: mounting {from}: {problem}. For NFS this machine needs the package nfs-common (nfs-utils)"
        ))
    })
}
