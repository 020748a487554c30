//! A campaign of faults: clients read and write while servers are killed, paused, cut off and worse, and no acknowledged write may be lost
//! nor any read be stale. `real` has node processes, `simulated` their consensus alone in virtual time, `history` the judge.
//!
//! `ACTORIUM_FAULTS=100` runs so many seeds, `ACTORIUM_FAULTS=17..18` those. A seed says which faults come, not how threads interleave.

mod disk;
mod history;
#[path = "../../../cluster/consensus/tests/support/mod.rs"]
mod in_process;
mod real;
mod servers;
mod simulated;

fn seeds(usual: u64) -> std::ops::Range<u64> {
    let Ok(told) = std::env::var("ACTORIUM_FAULTS") else {
        return 0..usual;
    };
    let number = |text: &str| {
        text.parse()
            .expect("ACTORIUM_FAULTS is a number, or two with `..` between")
    };
    let (first, end) = told.split_once("..").unwrap_or(("0", &told));
    number(first)..number(end)
}
