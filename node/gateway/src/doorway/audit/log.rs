//! The audit log's file: one event a line, rotated by size, old files removed by count and age. A thread of its own
//! writes, behind a queue with a bound: no thread of the API waits for the disk, though a request may (`Mode`). What
//! does not fit into the queue, and what the disk does not take, is lost, counted, and said in the node's log.
//!
//! Names and rules are those of kube-apiserver's `--audit-log-*` (its rotation is lumberjack's): beside `audit.log` stands
//! `audit-2026-01-02T15-04-05.000.log`.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use protocol::UnixMillis;
use tokio::sync::oneshot;

use super::receipt::{COMPLAIN_EVERY, Confirm, Counters, Mode, confirm};

/// How many events may wait for the disk.
const QUEUED_MAX: usize = 10_000;
/// How many bytes of events may wait for the disk.
const QUEUED_BYTES_MAX: u64 = 64 << 20;

/// How a line reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// The event as JSON.
    Json,
    /// A line of text.
    Legacy,
}

/// Where the log goes, and what is kept of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogOptions {
    /// The file; `-` is the standard output.
    pub path: PathBuf,
    /// How a line reads.
    pub format: Format,
    /// Who waits for a line.
    pub mode: Mode,
    /// A file is closed before it grows beyond this, in bytes. Zero never closes one.
    pub size_bytes_max: u64,
    /// How many closed files are kept; zero keeps all.
    pub backups_max: u64,
    /// For how many days a closed file is kept; zero for ever.
    pub age_days_max: u64,
}

/// The way to the writing thread.
pub struct AuditLog {
    lines: SyncSender<Line>,
    /// How a line reads.
    pub(super) format: Format,
    /// Who waits for it.
    pub(super) mode: Mode,
    /// What became of events.
    pub counters: Arc<Counters>,
}

/// An event as it is written; none asks only whether those before it are.
struct Line(Option<Bytes>, Confirm);

impl AuditLog {
    /// Opens the file, so that a path that cannot be written is known at once, and starts the thread.
    ///
    /// # Errors
    ///
    /// What the system said about the path.
    pub fn open(options: LogOptions) -> io::Result<AuditLog> {
        let (format, mode) = (options.format, options.mode);
        let mut output = Output::new(options);
        output.reopen()?;
        let (lines, queue) = sync_channel(QUEUED_MAX);
        let counters = Arc::new(Counters::of("log"));
        let counted = Arc::clone(&counters);
        std::thread::Builder::new()
            .name("audit-log".to_owned())
            .spawn(move || write_all(&mut output, &queue, &counted))?;
        Ok(AuditLog {
            lines,
            format,
            mode,
            counters,
        })
    }

    /// Queues an event. It does not wait; `told` hears when it was written.
    pub(super) fn write(&self, line: Bytes, told: Confirm) {
        const FULL: &str = "events come faster than the disk takes them";
        let bytes = line.len();
        if !self.counters.hold(bytes, QUEUED_BYTES_MAX) {
            self.counters.lose(1, &FULL);
            return confirm(told, false);
        }
        if self.lines.try_send(Line(Some(line), told)).is_err() {
            // Whoever waits hears it by `told`, which is dropped with the line.
            self.counters.release(bytes);
            self.counters.lose(1, &FULL);
        }
    }

    /// Waits until what is queued was written, unless the queue is full.
    pub async fn flush(&self) {
        let (told, waits) = oneshot::channel();
        if self.lines.try_send(Line(None, Some(told))).is_ok() {
            let _ = waits.await;
        }
    }
}

/// Writes until the process ends.
fn write_all(output: &mut Output, queue: &Receiver<Line>, counters: &Counters) {
    loop {
        let Line(line, told) = match queue.recv_timeout(COMPLAIN_EVERY) {
            Ok(line) => line,
            Err(RecvTimeoutError::Timeout) => {
                counters.complain();
                continue;
            }
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let Some(line) = line else {
            confirm(told, true);
            continue;
        };
        counters.release(line.len());
        let written = output.append(&line);
        match &written {
            Ok(()) => drop(counters.written.fetch_add(1, Ordering::Relaxed)),
            Err(error) => {
                counters.lose(1, error);
                // Perhaps the file was taken away or the disk was mounted anew.
                output.file = None;
            }
        }
        confirm(told, written.is_ok());
    }
}

struct Output {
    options: LogOptions,
    file: Option<File>,
    size_bytes: u64,
}

impl Output {
    fn new(options: LogOptions) -> Output {
        Output {
            options,
            file: None,
            size_bytes: 0,
        }
    }

    fn is_stdout(&self) -> bool {
        self.options.path == Path::new("-")
    }

    fn reopen(&mut self) -> io::Result<()> {
        if self.is_stdout() {
            return Ok(());
        }
        let path = &self.options.path;
        if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            std::fs::create_dir_all(parent)?;
        }
        // What people did is nobody's business but the operator's.
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path)?;
        self.size_bytes = file.metadata()?.len();
        self.file = Some(file);
        Ok(())
    }

    fn append(&mut self, line: &[u8]) -> io::Result<()> {
        let whole = [line, b"\n"].concat();
        if self.is_stdout() {
            return io::stdout().lock().write_all(&whole);
        }
        if self.file.is_none() {
            self.reopen()?;
        }
        let bytes = whole.len() as u64;
        let most = self.options.size_bytes_max;
        if most > 0 && self.size_bytes > 0 && self.size_bytes + bytes > most {
            self.rotate(wall_clock())?;
        }
        let file = self
            .file
            .as_mut()
            .ok_or_else(|| io::Error::other("the file is not open"))?;
        if let Err(error) = file.write_all(&whole) {
            // No half line stays behind for readers of lines.
            let _ = file.set_len(self.size_bytes);
            return Err(error);
        }
        self.size_bytes += bytes;
        Ok(())
    }

    /// Renames the file away, begins another, and removes what is too much or too old.
    fn rotate(&mut self, now: UnixMillis) -> io::Result<()> {
        self.file = None;
        let path = self.options.path.clone();
        std::fs::rename(&path, backup_path(&path, now))?;
        self.reopen()?;
        let mut backups = backups(&path)?;
        backups.sort();
        let surplus = match self.options.backups_max {
            0 => 0,
            most => backups.len().saturating_sub(most as usize),
        };
        let age_max = Duration::from_secs(self.options.age_days_max * 24 * 3600);
        for (index, backup) in backups.iter().enumerate() {
            let is_old = self.options.age_days_max > 0 && age_of(backup).is_some_and(|age| age > age_max);
            if index < surplus || is_old {
                std::fs::remove_file(backup)?;
            }
        }
        Ok(())
    }
}

/// The time that stamps a closed file.
fn wall_clock() -> UnixMillis {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    UnixMillis(since.map_or(0, |since| since.as_millis() as u64))
}

fn age_of(path: &Path) -> Option<Duration> {
    std::fs::metadata(path).ok()?.modified().ok()?.elapsed().ok()
}

/// `audit.log` without and with what is after the last dot.
fn stem_and_extension(path: &Path) -> (String, String) {
    let text = |part: Option<&std::ffi::OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
    let extension = match path.extension() {
        Some(extension) => format!(".{}", extension.to_string_lossy()),
        None => String::new(),
    };
    (text(path.file_stem()), extension)
}

/// A name by the time, and by the next free millisecond where two files were closed in one: names are in the order of closing.
fn backup_path(path: &Path, now: UnixMillis) -> PathBuf {
    let (stem, extension) = stem_and_extension(path);
    let mut at = now;
    loop {
        // 2026-01-02T15:04:05.000000Z
        let micros = at.rfc3339_micros();
        let stamp = micros.get(..23).unwrap_or(&micros).replace(':', "-");
        let backup = path.with_file_name(format!("{stem}-{stamp}{extension}"));
        if !backup.exists() {
            return backup;
        }
        at = at.plus_ms(1);
    }
}

/// The closed files of a log.
fn backups(path: &Path) -> io::Result<Vec<PathBuf>> {
    let (stem, extension) = stem_and_extension(path);
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let prefix = format!("{stem}-");
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory.unwrap_or(Path::new(".")))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let stamp = name
            .strip_prefix(&prefix)
            .and_then(|rest| rest.strip_suffix(extension.as_str()));
        let is_stamp = |stamp: &str| {
            stamp.len() >= 23 && stamp.as_bytes()[10] == b'T' && stamp.starts_with(|c: char| c.is_ascii_digit())
        };
        if stamp.is_some_and(is_stamp) {
            found.push(entry.path());
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::super::receipt::Receipts;
    use super::*;

    fn options(path: PathBuf) -> LogOptions {
        LogOptions {
            path,
            format: Format::Json,
            mode: Mode::Batch,
            size_bytes_max: 25,
            backups_max: 2,
            age_days_max: 0,
        }
    }

    #[test]
    fn a_full_file_is_closed_and_only_the_newest_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("sub/audit.log");
        let mut output = Output::new(options(path.clone()));
        output.reopen().unwrap();
        std::fs::write(path.with_file_name("audit-notes.log"), "not ours").unwrap();
        for number in 0..8 {
            output.append(format!("event {number:04}").as_bytes()).unwrap();
        }
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "event 0006\nevent 0007\n");
        let mut kept = backups(&path).unwrap();
        kept.sort();
        let texts: Vec<String> = kept.iter().map(|path| std::fs::read_to_string(path).unwrap()).collect();
        assert_eq!(texts, ["event 0002\nevent 0003\n", "event 0004\nevent 0005\n"]);
        assert!(path.with_file_name("audit-notes.log").exists());
    }

    #[tokio::test]
    async fn a_disk_that_refuses_loses_events_and_refuses_only_who_is_strict() {
        // The kernel's device that is always full.
        let log = AuditLog::open(LogOptions {
            size_bytes_max: 0,
            ..options("/dev/full".into())
        })
        .unwrap();
        for (mode, may_go_on) in [
            (Mode::Batch, true),
            (Mode::Blocking, true),
            (Mode::BlockingStrict, false),
        ] {
            let mut receipts = Receipts::default();
            log.write(Bytes::from_static(b"event"), receipts.expect(mode));
            assert_eq!(receipts.settled().await, may_go_on, "{mode:?}");
        }
        log.flush().await;
        let counted = [&log.counters.lost, &log.counters.written].map(|counter| counter.load(Ordering::Relaxed));
        assert_eq!(counted, [3, 0]);
    }

    #[test]
    fn a_path_that_cannot_be_written_is_refused_at_once() {
        assert!(AuditLog::open(options("/proc/nowhere/audit.log".into())).is_err());
    }
}
