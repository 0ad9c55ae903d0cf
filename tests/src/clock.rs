//! Steps the agent's wall clock with a preloaded library. It adds the seconds in a control file to
//! `CLOCK_REALTIME` and leaves the other clocks alone.

use std::path::{Path, PathBuf};

use crate::netns::Machine;
use crate::preload;

const NAME: &str = "clock";

const SOURCE: &str = r#"
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>
static long step(void) {
    const char *path = getenv("HA_TEST_CLOCK");
    FILE *file = path ? fopen(path, "re") : NULL;
    long seconds = 0;
    if (!file) return 0;
    if (fscanf(file, "%ld", &seconds) != 1) seconds = 0;
    fclose(file);
    return seconds;
}
int clock_gettime(clockid_t id, struct timespec *at) {
    int done = syscall(SYS_clock_gettime, id, at);
    if (done == 0 && id == CLOCK_REALTIME) at->tv_sec += step();
    return done;
}
"#;

/// Returns `None` without a C compiler.
pub fn library(dir: &Path) -> Option<PathBuf> {
    preload::build(dir, NAME, SOURCE)
}

/// For [`crate::cluster::Plan::agent_env`].
pub fn environment(library: &Path) -> Vec<(String, String)> {
    preload::environment(library, "HA_TEST_CLOCK", NAME)
}

/// Sets the offset of the agent's wall clock, in seconds.
pub fn step(machine: &Machine, seconds: i64) {
    preload::configure(machine, NAME, &seconds.to_string());
}
