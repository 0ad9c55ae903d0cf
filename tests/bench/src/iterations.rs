//! Extracts the slowest iterations of the driver loop from an agent's log.

use serde::Serialize;

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct SlowestIterations {
    /// Elapsed milliseconds, and the input that the driver was handling.
    pub took: (f64, String),
    /// The same for time spent computing or sleeping, without time waiting for a CPU.
    pub own: (f64, String),
}

pub fn slowest_iterations(log: &str) -> SlowestIterations {
    let reported = |line: &&str| line.contains("held up") || line.contains(" slowest ");
    log.lines()
        .filter(reported)
        .fold(SlowestIterations::default(), |before, line| {
            let what = field(line, "what=").unwrap_or_default();
            SlowestIterations {
                took: longer(before.took, line, "took=", what),
                own: longer(
                    before.own,
                    line,
                    "own=",
                    field(line, "own_what=").unwrap_or(what),
                ),
            }
        })
}

fn longer(before: (f64, String), line: &str, name: &str, what: &str) -> (f64, String) {
    match field(line, name).and_then(milliseconds) {
        Some(ms) if ms > before.0 => (ms, what.to_owned()),
        _ => before,
    }
}

fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let (_, after) = line.split_once(&format!(" {name}"))?;
    match after.strip_prefix('"') {
        Some(quoted) => quoted.split('"').next(),
        None => after.split_whitespace().next(),
    }
}

/// Parses the `Debug` format of `Duration`.
fn milliseconds(text: &str) -> Option<f64> {
    let (number, unit) = text.split_at(text.find(|c: char| c != '.' && !c.is_ascii_digit())?);
    let factor = match unit {
        "s" => 1000.0,
        "ms" => 1.0,
        "µs" => 0.001,
        "ns" => 0.000_001,
        _ => return None,
    };
    Some(number.parse::<f64>().ok()? * factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_iteration_is_found_with_its_event() {
        let log = "INFO took=9s something else\n\
                   WARN driver loop was held up took=41.5ms own=900.2µs what=\"lease answered\"\n\
                   DEBUG slowest driver iterations took=30ms what=\"tick\" own=12ms own_what=\"applied\"\n";
        let reported = SlowestIterations {
            took: (41.5, "lease answered".to_owned()),
            own: (12.0, "applied".to_owned()),
        };
        assert_eq!(slowest_iterations(log), reported);
        assert_eq!(slowest_iterations("nothing"), SlowestIterations::default());
    }
}
