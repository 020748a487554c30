//! Servers with disks and clocks of their own, and all that can befall them.

use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tests::{Cluster, NodeOptions};

use crate::disk::{Disk, run};

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    Kill,
    Pause,
    /// From the other servers; clients still reach it.
    Partition,
    HearsNothing,
    IsNotHeard,
    SlowDisk,
    FullDisk,
    /// Of the time of day, by so many seconds, while it is cut off.
    ClockJump(i32),
    PowerLoss,
    PowerLossOfAll,
}

pub const FAULTS: [Fault; 11] = [
    Fault::Kill,
    Fault::Pause,
    Fault::Partition,
    Fault::HearsNothing,
    Fault::IsNotHeard,
    Fault::SlowDisk,
    Fault::FullDisk,
    Fault::ClockJump(-3600),
    Fault::ClockJump(86_400),
    Fault::PowerLoss,
    Fault::PowerLossOfAll,
];

/// Debian's libraries that set a process's clock, and that make its syncs do nothing.
pub const OWN_CLOCK: &str = "/usr/$LIB/faketime/libfaketime.so.1";
pub const NO_SYNCS: &str = "libeatmydata.so";

pub struct Servers {
    // First: they are unmounted before the cluster's folder is removed.
    pub disks: Vec<Disk>,
    pub cluster: Cluster,
}

impl Servers {
    /// All are voters, with a library loaded into their processes.
    pub fn start(number: u8, count: usize, library: &str) -> Servers {
        // The mounts are this thread's alone: a copy in another test's pod would keep a disk from being unmounted.
        unshare(CloneFlags::CLONE_NEWNS).expect("root may have mounts of its own");
        mount(
            None::<&str>,
            "/",
            None::<&str>,
            MsFlags::MS_REC | MsFlags::MS_PRIVATE,
            None::<&str>,
        )
        .expect("they are private");
        // The library of the clock leaves files there when its process is killed.
        mount(Some("tmpfs"), "/dev/shm", Some("tmpfs"), MsFlags::empty(), None::<&str>).expect("a tmpfs");
        let mut servers = Servers {
            disks: Vec::new(),
            cluster: Cluster::empty(number),
        };
        for index in 0..count {
            servers
                .disks
                .push(Disk::mounted_at(servers.cluster.next_data_dir().join("store")));
            let environment = vec![
                ("LD_PRELOAD", library.to_owned()),
                (
                    "FAKETIME_TIMESTAMP_FILE",
                    servers.set_clock(index, 0).display().to_string(),
                ),
                ("FAKETIME_CACHE_DURATION", "1".to_owned()),
                ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ];
            servers.cluster.add(NodeOptions {
                environment,
                ..NodeOptions::default()
            });
            servers.cluster.kubectl(index);
            assert!(
                !servers.cluster.log(index).contains("LD_PRELOAD"),
                "{library} is not installed"
            );
        }
        servers.cluster.await_voters(count);
        servers
    }

    fn set_clock(&self, index: usize, seconds: i32) -> PathBuf {
        let path = self.cluster.directory().join(format!("clock-{index}"));
        cluster::identity::write_private(&path, format!("{seconds:+}\n").as_bytes()).expect("it is written");
        path
    }

    /// Lets a fault last for a time, and takes its cause away.
    pub fn suffer(&mut self, fault: Fault, victim: usize, time: Duration) {
        match fault {
            Fault::Kill => self.restart(&[victim], time, |_| {}),
            Fault::PowerLoss => self.restart(&[victim], time, Disk::lose_power),
            Fault::PowerLossOfAll => {
                self.restart(&Vec::from_iter(0..self.disks.len()), Duration::ZERO, Disk::lose_power)
            }
            Fault::Pause => {
                self.signal(victim, Signal::SIGSTOP);
                sleep(time);
                self.signal(victim, Signal::SIGCONT);
            }
            Fault::Partition => self.drop_mesh(victim, &["input", "output"], time),
            Fault::HearsNothing => self.drop_mesh(victim, &["input"], time),
            Fault::IsNotHeard => self.drop_mesh(victim, &["output"], time),
            Fault::SlowDisk => (0..3).for_each(|_| self.disks[victim].stall(time / 3)),
            Fault::FullDisk => {
                let filling = self.disks[victim].fill(1 << 20);
                sleep(time);
                drop(filling);
            }
            Fault::ClockJump(seconds) => {
                self.set_clock(victim, seconds);
                self.suffer(Fault::Partition, victim, time);
                self.set_clock(victim, 0);
            }
        }
    }

    fn signal(&self, index: usize, signal: Signal) {
        kill(Pid::from_raw(self.cluster.pid(index) as i32), signal).expect("the node runs");
    }

    fn restart(&mut self, victims: &[usize], time: Duration, meanwhile: fn(&Disk)) {
        // In one moment.
        victims.iter().for_each(|victim| self.signal(*victim, Signal::SIGKILL));
        for victim in victims {
            self.cluster.kill_node(*victim);
            meanwhile(&self.disks[*victim]);
        }
        sleep(time);
        victims.iter().for_each(|victim| self.cluster.start_node(*victim));
    }

    fn drop_mesh(&self, victim: usize, hooks: &[&str], time: Duration) {
        let nft = |script: &str| {
            run(self.cluster.nodes[victim]
                .machine
                .place(Command::new("nft").arg(script)))
        };
        let chain =
            |hook: &&str| format!("chain {hook} {{ type filter hook {hook} priority 0; udp dport 7443 drop; }};");
        nft(&format!(
            "table inet fault {{ {} }}",
            hooks.iter().map(chain).collect::<String>()
        ));
        sleep(time);
        nft("delete table inet fault");
    }
}
