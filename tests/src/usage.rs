//! Reads the CPU time and memory use of a process from `/proc`.

use std::fs;
use std::time::Duration;

#[derive(Clone, Debug)]
pub struct Usage {
    /// Includes threads that have exited.
    pub cpu: Duration,
    /// Of child processes that are still running.
    pub children_cpu: Duration,
    pub threads: Vec<Thread>,
}

#[derive(Clone, Debug)]
pub struct Thread {
    /// Its name, at most 15 bytes.
    pub name: String,
    pub cpu: Duration,
    /// Voluntary context switches.
    pub wakeups: u64,
    id: u32,
}

impl Usage {
    /// Usage so far, or zero if the process does not exist.
    pub fn of(pid: u32) -> Usage {
        let tasks = fs::read_dir(format!("/proc/{pid}/task"))
            .into_iter()
            .flatten();
        let ids = tasks.filter_map(|task| task.ok()?.file_name().to_str()?.parse().ok());
        let ids: Vec<u32> = ids.collect();
        let children = ids.iter().flat_map(|id| {
            let children = read(&format!("/proc/{pid}/task/{id}/children"));
            let children = children.split_whitespace().flat_map(str::parse);
            children.collect::<Vec<u32>>()
        });
        Usage {
            cpu: process_time(pid),
            children_cpu: children.map(process_time).sum(),
            threads: ids.iter().map(|id| Thread::of(pid, *id)).collect(),
        }
    }

    /// The usage since then, with the busiest thread first.
    #[must_use]
    pub fn since(&self, before: &Usage) -> Usage {
        let threads = self.threads.iter().map(|now| {
            let then = before.threads.iter().find(|then| then.id == now.id);
            let (cpu, wakeups) = then.map_or((Duration::ZERO, 0), |then| (then.cpu, then.wakeups));
            Thread {
                cpu: now.cpu.saturating_sub(cpu),
                wakeups: now.wakeups.saturating_sub(wakeups),
                ..now.clone()
            }
        });
        let mut threads: Vec<Thread> = threads.collect();
        threads.sort_by_key(|thread| std::cmp::Reverse((thread.cpu, thread.wakeups)));
        Usage {
            cpu: self.cpu.saturating_sub(before.cpu),
            children_cpu: self.children_cpu.saturating_sub(before.children_cpu),
            threads,
        }
    }
}

impl Thread {
    fn of(pid: u32, id: u32) -> Thread {
        let dir = format!("/proc/{pid}/task/{id}");
        let status = read(&format!("{dir}/status"));
        Thread {
            name: read(&format!("{dir}/comm")).trim().to_owned(),
            // Prefer nanoseconds, because ticks miss short wakeups.
            cpu: read(&format!("{dir}/schedstat"))
                .split(' ')
                .next()
                .and_then(|nanos| nanos.parse().ok())
                .map_or_else(
                    || ticks(&read(&format!("{dir}/stat"))),
                    Duration::from_nanos,
                ),
            wakeups: field(&status, "voluntary_ctxt_switches:"),
            id,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Memory {
    /// Includes the program's own pages.
    pub resident_mib: f64,
    /// Memory not shared with other processes.
    pub private_mib: f64,
    /// The heap, stacks and relocated data, which the kernel cannot reread from a file.
    pub anonymous_mib: f64,
}

impl Memory {
    pub fn of(pid: u32) -> Memory {
        let status = read(&format!("/proc/{pid}/status"));
        let rollup = read(&format!("/proc/{pid}/smaps_rollup"));
        let mib = |kib: u64| kib as f64 / 1024.0;
        Memory {
            resident_mib: mib(field(&status, "VmRSS:")),
            private_mib: mib(field(&rollup, "Private_Clean:") + field(&rollup, "Private_Dirty:")),
            anonymous_mib: mib(field(&rollup, "Anonymous:")),
        }
    }
}

pub fn resident(pid: u32) -> u64 {
    field(&read(&format!("/proc/{pid}/status")), "VmRSS:") * 1024
}

/// Private writable mappings in bytes, which `RLIMIT_DATA` limits.
pub fn writable(pid: u32) -> u64 {
    field(&read(&format!("/proc/{pid}/status")), "VmData:") * 1024
}

/// Reads the process's CPU clock, because the 10 ms ticks of `/proc` are too coarse for short rounds.
pub fn process_time(pid: u32) -> Duration {
    let mut clock = 0;
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: both pointers refer to local variables.
    unsafe {
        if libc::clock_getcpuclockid(pid.cast_signed(), &raw mut clock) == 0 {
            libc::clock_gettime(clock, &raw mut time);
        }
    }
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// The number after `word` at the start of a line, or 0.
fn field(text: &str, word: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(word));
    line.and_then(|rest| rest.split_whitespace().next()?.parse().ok())
        .unwrap_or_default()
}

/// User and system time: fields 14 and 15 of `stat`, found after the name, which may have spaces.
fn ticks(stat: &str) -> Duration {
    let Some((_, after)) = stat.rsplit_once(')') else {
        return Duration::ZERO;
    };
    let times = after.split_whitespace().skip(11).take(2);
    let ticks: u64 = times.filter_map(|ticks| ticks.parse::<u64>().ok()).sum();
    // USER_HZ is 100 on every platform that Linux has.
    Duration::from_millis(ticks * 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_parsed_after_a_name_that_resembles_fields() {
        let stat = "12 (a) 1 2) S 1 12 12 0 -1 4194560 100 0 0 0 150 50 7 7 20 0 3 0 100 0 0";
        assert_eq!(ticks(stat), Duration::from_secs(2));
        assert_eq!(ticks("gone"), Duration::ZERO);
    }

    #[test]
    fn this_process_has_nonzero_usage() {
        let before = Usage::of(std::process::id());
        let mut sum = 0_u64;
        while Usage::of(std::process::id()).since(&before).cpu.is_zero() {
            sum = std::hint::black_box(sum + 1);
        }
        assert!(!before.threads.is_empty());
        assert!(Memory::of(std::process::id()).resident_mib > 0.0);
    }
}
