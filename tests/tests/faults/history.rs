//! What clients did to registers, and whether it is linearizable: Porcupine says (`checker/`).
//!
//! A client reads, and writes a value that was never there if the register is still as it was read. So a write that is lost shows
//! however soon the next one follows, and one without an answer has happened only if somebody has read it.

use std::collections::HashSet;
use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use serde_json::{Value, json};

pub const REGISTERS: usize = 3;

/// A way to the registers.
pub trait Registers {
    /// The value with its revision, both zero at first; `None` without an answer.
    async fn read(&self, register: usize) -> Option<(u64, u64)>;
    /// Whether it was acknowledged.
    async fn write(&self, register: usize, revision: u64, value: u64) -> bool;
}

#[derive(Clone, Copy)]
struct Operation {
    begun: u64,
    /// `None` for a write that may happen at any time, or never.
    ended: Option<u64>,
    found: u64,
    left: u64,
}

#[derive(Default)]
pub struct History {
    /// All clients are in this process, so counting orders them.
    clock: AtomicU64,
    registers: [Mutex<Vec<Operation>>; REGISTERS],
}

impl History {
    fn now(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst) + 1
    }

    pub async fn read(&self, way: &impl Registers, register: usize) -> Option<(u64, u64)> {
        let begun = self.now();
        let (found, revision) = way.read(register).await?;
        self.registers[register].lock().push(Operation {
            begun,
            ended: Some(self.now()),
            found,
            left: found,
        });
        Some((found, revision))
    }

    /// Reads and writes; true when the write was acknowledged.
    pub async fn change(&self, way: &impl Registers, register: usize) -> bool {
        let Some((found, revision)) = self.read(way, register).await else {
            return false;
        };
        let begun = self.now();
        // Noted beforehand: the client may be ended while it waits.
        let at = {
            let mut operations = self.registers[register].lock();
            operations.push(Operation {
                begun,
                ended: None,
                found,
                left: begun,
            });
            operations.len() - 1
        };
        let is_acknowledged = way.write(register, revision, begun).await;
        self.registers[register].lock()[at].ended = is_acknowledged.then(|| self.now());
        is_acknowledged
    }

    /// How many operations were answered; or the history that cannot be.
    pub fn judge(&self) -> Result<usize, String> {
        let lines = self.registers.each_ref().map(|operations| line(&operations.lock()));
        let program =
            std::env::var_os("ACTORIUM_CHECKER").expect("ACTORIUM_CHECKER is not set: run `cargo xtask test`");
        let mut checker = Command::new(program)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("it starts");
        checker
            .stdin
            .take()
            .expect("a pipe")
            .write_all(lines.join("\n").as_bytes())
            .expect("it reads");
        let verdicts = String::from_utf8(checker.wait_with_output().expect("it ends").stdout).expect("text");
        assert_eq!(verdicts.lines().count(), REGISTERS, "the checker has failed");
        if let Some((verdict, line)) = verdicts.lines().zip(lines).find(|(verdict, _)| *verdict != "Ok") {
            return Err(format!("{verdict}: {line}"));
        }
        let answered =
            |operations: &Mutex<Vec<Operation>>| operations.lock().iter().filter_map(|done| done.ended).count();
        Ok(self.registers.iter().map(answered).sum())
    }
}

fn line(operations: &[Operation]) -> String {
    let seen: HashSet<u64> = operations.iter().map(|done| done.found).collect();
    let happened = operations
        .iter()
        .filter(|done| done.ended.is_some() || seen.contains(&done.left));
    let told = happened.map(|done| {
        let ended = done.ended.unwrap_or(i64::MAX as u64);
        json!({"begun": done.begun, "ended": ended, "found": done.found, "left": done.left})
    });
    told.collect::<Value>().to_string()
}

#[test]
fn stale_reads_and_lost_writes_are_found() {
    let cases = [
        ("a read beside a write", [(1, Some(4), 0, 7), (2, Some(3), 0, 0)], true),
        ("a write without an answer", [(1, None, 0, 7), (2, Some(3), 7, 7)], true),
        ("one that never happened", [(1, None, 0, 7), (2, Some(3), 0, 8)], true),
        ("a stale read", [(1, Some(2), 0, 7), (3, Some(4), 0, 0)], false),
        ("a lost write", [(1, Some(3), 0, 7), (2, Some(4), 0, 8)], false),
    ];
    for (case, operations, can_be) in cases {
        let history = History::default();
        let operations = operations.map(|(begun, ended, found, left)| Operation {
            begun,
            ended,
            found,
            left,
        });
        history.registers[1].lock().extend(operations);
        assert_eq!(history.judge().is_ok(), can_be, "{case}");
    }
}
