//! Converts the scripts, processes, files and interfaces that an instance tracks to a check.

use super::Importer;
use super::command::{DISABLED, Purpose};
use super::line::{Handled, Line, Outcome, Refusal, changed, refusal, replaced};
use super::script::{Action, owned};
use crate::findings::LineId;
use crate::value::{Table, TableExt as _};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// The limit for the parts of an `all` check.
const PARTS_MAX: usize = 16;
/// The kernel shortens the name of a process to this many bytes.
const PROCESS_NAME_MAX: usize = 15;
/// Passes unless the file `$0` begins with a number other than 0, as `strtol` reads it. A missing
/// file passes, as in keepalived.
const FILE_IS_ZERO: &str = "test -e \"$0\" || exit 0; \
    grep -zEq '^[[:space:]]*[-+]?([1-9]|0+[1-7]|0[xX]0*[1-9a-fA-F])' \"$0\"; test $? = 1";
/// The agent's systemd unit hides these, so a file in them would always seem to be missing.
const HIDDEN_DIRECTORIES: [&str; 5] = ["/tmp/", "/var/tmp/", "/home/", "/root/", "/run/user/"];

#[derive(Clone, Copy, PartialEq, Eq)]
struct Schedule {
    inter: Duration,
    timeout: Duration,
    rise: u16,
    fall: u16,
}

const EVERY_SECOND: Schedule = Schedule {
    inter: SECOND,
    timeout: SECOND,
    rise: 1,
    fall: 1,
};

#[derive(Clone)]
pub(super) struct Tracker {
    at: LineId,
    /// The kind of check and its argument.
    probe: (&'static str, String),
    schedule: Schedule,
    /// It has no weight, so a failure means FAULT.
    is_required: bool,
}

/// A `vrrp_script`, `vrrp_track_process` or `track_file`.
struct Definition {
    action: Action,
    schedule: Schedule,
    weight: i16,
    /// What the block names, as the file has it.
    subject: Vec<String>,
}

fn weight(line: &mut Line<'_>) -> Result<i16, Refusal> {
    let weight = line.value_if(|weight| (-254..=254).contains(weight))?;
    if line.flag("reverse") {
        let remedy = "track a script that succeeds on a node that may own the address";
        return Err(refusal("a reversed weight is not supported", remedy));
    }
    line.flag("noreverse");
    Ok(weight)
}

fn count(line: &mut Line<'_>) -> Result<u16, Refusal> {
    line.value_if(|count| (1..=1000).contains(count))
}

fn escaped(text: &str) -> String {
    let escape = |c: char| match "\\.[]{}()*+?^$|".contains(c) {
        true => format!("\\{c}"),
        false => c.to_string(),
    };
    text.chars().map(escape).collect()
}

/// The unit in `systemctl is-active UNIT`, which a `service` check tests without privileges.
fn service(command: &[String]) -> Option<&str> {
    let words = command.iter().map(String::as_str);
    let words = words.filter(|word| !["/usr/bin/env", "-q", "--quiet"].contains(word));
    match words.collect::<Vec<_>>()[..] {
        [program, "is-active", unit]
            if program.rsplit('/').next() == Some("systemctl")
                && crate::names::clean(unit) == unit =>
        {
            Some(unit)
        }
        _ => None,
    }
}

impl<'a> Importer<'a> {
    /// Reads a `track_*` block. `own` is the interface of the instance, if it has a virtual IP.
    pub(super) fn track(
        &mut self,
        line: &mut Line<'a>,
        own: Option<&str>,
        trackers: &mut Vec<Tracker>,
    ) -> Handled {
        let kind = line.keyword;
        self.each(line.block(), |this, line| {
            let name = line.keyword;
            let weight = line.flag("weight").then(|| weight(line)).transpose()?;
            if let Some(why) = this.why_ignored(kind, line) {
                return replaced(
                    format!("keepalived ignores this line, because {why}, so it is left out"),
                    "if the address is meant to follow this check, define it above this line and import again",
                );
            }
            let definition = match kind {
                "track_script" => match this.script(name)? {
                    Some(definition) => definition,
                    None => return Ok(Outcome::NoEffect(DISABLED)),
                },
                "track_process" => this.process(name)?,
                "track_file" => this.file(name, weight)?,
                "track_interface" if own == Some(name) => {
                    return Ok(Outcome::NoEffect(
                        "a node without a carrier on the interface of a virtual IP is never eligible",
                    ));
                }
                "track_interface" => interface(name),
                _ => {
                    return Err(refusal(
                        "tracking a BFD session is not supported",
                        "track a script that tests the same condition",
                    ));
                }
            };
            this.tracker(line, weight, definition, trackers)
        });
        Ok(Outcome::Converted)
    }

    /// keepalived looks a name up when it reads the line, and ignores one that it does not know yet.
    fn why_ignored(&self, kind: &str, line: &Line<'a>) -> Option<&'static str> {
        let keywords: &[&'static str] = match kind {
            "track_script" => &["vrrp_script"],
            "track_process" => &["vrrp_track_process"],
            "track_file" => &["vrrp_track_file", "track_file"],
            _ => return None,
        };
        let mut definitions = keywords.iter();
        let Some(entry) = definitions.find_map(|k| self.named.get(&(*k, line.keyword))) else {
            return Some("nothing with this name is defined");
        };
        let is_late = entry.at.is_some_and(|at| self.ledger.follows(at, line.at));
        is_late.then_some("the definition comes later in the file")
    }

    fn tracker(
        &mut self,
        line: &Line<'a>,
        weight: Option<i16>,
        definition: Definition,
        trackers: &mut Vec<Tracker>,
    ) -> Handled {
        let names_haproxy = |word: &String| word.to_ascii_lowercase().contains("haproxy");
        if !self.request.haproxy.is_empty() {
            if definition.subject.iter().any(names_haproxy) {
                return replaced(
                    "the check appears to test HAProxy, which the agent replaces, so it is left out: a node whose proxy fails is never eligible",
                    "if it tests something else too, give the virtual IP a `check` for that",
                );
            }
            let message = "the check is kept, although the agent replaces HAProxy";
            let remedy = "remove it if it needs HAProxy, or it fails on every node";
            self.ledger.advise(line.at, message, remedy);
        } else if definition.subject.iter().any(names_haproxy) {
            let message = "HAProxy keeps running on each node, and the address follows it";
            let remedy = "to replace HAProxy too, add --haproxy FILE";
            self.ledger.advise(line.at, message, remedy);
        }
        if trackers.len() >= PARTS_MAX {
            let message = format!("a virtual IP can follow at most {PARTS_MAX} checks");
            return Err(refusal(message, "combine some in one script"));
        }
        let probe = match service(&definition.action.command) {
            Some(unit) => ("service", unit.to_owned()),
            None => {
                if definition.action.user.is_some() {
                    self.advise_on_privileges(line);
                }
                let action = Action {
                    timeout: Some(definition.schedule.timeout),
                    ..definition.action
                };
                ("command", self.actions.define(line.keyword, action)?)
            }
        };
        let is_required = weight.unwrap_or(definition.weight) == 0;
        trackers.push(Tracker {
            at: line.at,
            probe,
            schedule: definition.schedule,
            is_required,
        });
        if is_required {
            return Ok(Outcome::Converted);
        }
        changed(
            "a failure moves the address whenever another node passes; keepalived moves it only if the weight outweighs the difference in priority and the peer may preempt, and ignores weights in a sync group or at priority 255",
            "remove the check if it is not meant to move the address",
        )
    }

    /// Returns `None` if keepalived disables the script.
    fn script(&mut self, name: &'a str) -> Result<Option<Definition>, Refusal> {
        let (mut command, mut user, mut own_weight) = (None, None, 0);
        let (mut schedule, mut timeout) = (EVERY_SECOND, None);
        let block = self.lookup("vrrp_script", name)?;
        self.each(block, |this, line| {
            match line.keyword {
                "script" => command = Some((this.command(line, Purpose::Check)?, line.at)),
                "interval" => schedule.inter = line.positive_seconds()?,
                "timeout" => timeout = Some(line.seconds()?).filter(|time| !time.is_zero()),
                "rise" => schedule.rise = count(line)?,
                "fall" => schedule.fall = count(line)?,
                "weight" => own_weight = weight(line)?,
                "user" => user = this.user(line)?,
                "init_fail" => {
                    this.bare_flag(line);
                    let message = "a starting node is eligible after the first success, not after `rise` of them";
                    return replaced(message, "");
                }
                _ => return line.otherwise(&[]),
            }
            Ok(Outcome::Converted)
        });
        let message = format!("vrrp_script {name} has no usable `script`");
        let why = refusal(message, "add one, or remove the line");
        let (command, at) =
            command.ok_or_else(|| why.for_lack_in(self.header("vrrp_script", name)))?;
        schedule.timeout = timeout.unwrap_or(schedule.inter);
        Ok(command.map(|command| Definition {
            subject: command.clone(),
            action: Action {
                command,
                user: Some(self.script_user(at, user)),
                timeout: None,
            },
            schedule,
            weight: own_weight,
        }))
    }

    /// `tracked` is the weight in the instance, which overrides that of the definition.
    fn file(&mut self, name: &'a str, tracked: Option<i16>) -> Result<Definition, Refusal> {
        let is_old = self.named.contains_key(&("vrrp_track_file", name));
        let keyword = if is_old {
            "vrrp_track_file"
        } else {
            "track_file"
        };
        let (mut path, mut own_weight) = (None, 1);
        let block = self.lookup(keyword, name)?;
        self.each(block, |_, line| match line.keyword {
            "file" => {
                path = Some(line.word()?);
                changed("the check reads the file once a second", "")
            }
            "weight" => {
                own_weight = weight(line)?;
                Ok(Outcome::Converted)
            }
            "init_file" => line.no_effect("the whole definition is refused"),
            _ => line.otherwise(&[]),
        });
        if tracked.unwrap_or(own_weight) != 0 {
            return Err(refusal(
                "tracking a file that changes the priority is not supported",
                "if any value other than 0 is to make the node give up the address, set `weight 0`",
            ));
        }
        let is_visible =
            |p: &&str| p.starts_with('/') && !HIDDEN_DIRECTORIES.iter().any(|d| p.starts_with(d));
        let Some(path) = path.filter(is_visible) else {
            return Err(refusal(
                format!("{keyword} {name} has no `file` that the agent's systemd unit can see"),
                "write an absolute path outside the temporary and home directories, such as /etc/ha-agent/down",
            ));
        };
        Ok(Definition {
            action: Action {
                command: owned(&["/bin/sh", "-c", FILE_IS_ZERO, path]),
                user: Some("root".to_owned()),
                timeout: None,
            },
            schedule: EVERY_SECOND,
            weight: 0,
            subject: Vec::new(),
        })
    }

    fn process(&mut self, name: &'a str) -> Result<Definition, Refusal> {
        let (mut words, mut end, mut is_full) = (Vec::new(), None, false);
        let (mut least, mut most, mut own_weight) = (None, None, 0);
        let mut schedule = EVERY_SECOND;
        let block = self.lookup("vrrp_track_process", name)?;
        self.each(block, |this, line| {
            match line.keyword {
                "process" => {
                    let written = line.rest();
                    let arguments = this.without_passwords(line.at, written);
                    words = written.iter().take(1).cloned().chain(arguments).collect();
                    return changed("the check runs `pgrep` every second", "install procps");
                }
                "param_match" => {
                    end = Some(match line.optional() {
                        None => "$",
                        Some("partial") => "( |$)",
                        Some("initial") => "",
                        Some(other) => return Err(line.not_among(other, "partial or initial")),
                    });
                }
                "full_command" => {
                    this.bare_flag(line);
                    is_full = true;
                }
                "quorum" => least = Some(line.value::<u16>()?),
                "quorum_max" => most = Some(line.value::<u16>()?),
                "weight" => own_weight = weight(line)?,
                keyword @ ("delay" | "fork_delay" | "terminate_delay") => {
                    let checks = line.seconds()?.as_millis().div_ceil(1000) + 1;
                    let checks = u16::try_from(checks).ok().filter(|n| *n <= 1000);
                    let checks = checks.ok_or_else(|| line.invalid("more than 999"))?;
                    if keyword != "terminate_delay" {
                        schedule.rise = checks;
                    }
                    if keyword != "fork_delay" {
                        schedule.fall = checks;
                    }
                }
                _ => return line.otherwise(&[]),
            }
            Ok(Outcome::Converted)
        });
        let (flag, pattern) = match &words[..] {
            [name] if !is_full && end.is_none() && name.len() <= PROCESS_NAME_MAX => {
                ("-x", escaped(name))
            }
            [_, parameters @ ..] if is_full || end.is_some() || !parameters.is_empty() => {
                let end = end.unwrap_or(if parameters.is_empty() { "( |$)" } else { "$" });
                ("-f", format!("^{}{end}", escaped(&words.join(" "))))
            }
            _ => {
                return Err(refusal(
                    format!(
                        "vrrp_track_process {name} needs a `process` of 1 to {PROCESS_NAME_MAX} bytes"
                    ),
                    "write the name that `ps -o comm` shows, or add `full_command`",
                ));
            }
        };
        let least = least.unwrap_or(u16::from(most != Some(0)));
        let command = if (least, most) == (1, None) {
            owned(&["/usr/bin/pgrep", flag, "--", &pattern])
        } else {
            let most = most.map_or_else(String::new, |most| format!(" -a \"$n\" -le {most}"));
            let test = format!("n=$(pgrep -c \"$@\"); test \"$n\" -ge {least}{most}");
            owned(&["/bin/sh", "-c", &test, "sh", flag, "--", &pattern])
        };
        Ok(Definition {
            action: Action {
                command,
                user: Some("root".to_owned()),
                timeout: None,
            },
            schedule,
            weight: own_weight,
            subject: words.to_vec(),
        })
    }

    /// Returns the keys `check` and `on_all_down` for these trackers.
    pub(super) fn check_keys(&mut self, trackers: &[Tracker]) -> Table {
        let Some(first) = trackers.first() else {
            return Table::default();
        };
        let mut schedule = first.schedule;
        for tracker in trackers.iter().filter(|t| t.schedule != first.schedule) {
            schedule.inter = schedule.inter.min(tracker.schedule.inter);
            schedule.timeout = schedule.timeout.max(tracker.schedule.timeout);
            schedule.rise = schedule.rise.max(tracker.schedule.rise);
            schedule.fall = schedule.fall.max(tracker.schedule.fall);
            let message = "the checks of a virtual IP share one schedule: the shortest interval, and the highest timeout, rise and fall";
            self.ledger.note(tracker.at, message);
        }
        let is_required = trackers.iter().all(|t| t.is_required);
        for tracker in trackers.iter().filter(|t| t.is_required && !is_required) {
            let message = "if this check fails on every node, one of them keeps the address, because another check has a weight";
            let remedy =
                "to release it when any check fails everywhere, set `on_all_down = \"release\"`";
            self.ledger.advise(tracker.at, message, remedy);
        }
        let probe = |t: &Tracker| Table::of(t.probe.0, t.probe.1.as_str());
        let mut check = match trackers {
            [one] => probe(one),
            all => Table::of("all", all.iter().map(probe).collect::<Vec<_>>()),
        };
        check.set("inter", schedule.inter);
        if schedule.timeout != schedule.inter {
            check.set("timeout", schedule.timeout);
        }
        check.set("rise", schedule.rise);
        check.set("fall", schedule.fall);
        let mut keys = Table::of("check", check);
        if is_required {
            keys.set("on_all_down", "release");
        }
        keys
    }
}

fn interface(name: &str) -> Definition {
    let carrier = format!("/sys/class/net/{name}/carrier");
    Definition {
        action: Action {
            command: owned(&["/bin/grep", "-qx", "1", &carrier]),
            user: None,
            timeout: None,
        },
        schedule: EVERY_SECOND,
        weight: 0,
        subject: Vec::new(),
    }
}
