//! The benchmarks behind the manual's figures, and their stored results.

mod figure;
pub mod pages;

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The fewest samples of a published figure.
pub const MIN_ROUNDS: usize = 5;
pub const SAMPLES: &str = "tests/bench/samples.json";
const PLAN: &str = "tests/bench/plan.toml";

pub type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// The plan file, whose comments describe the keys.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    pub section: Vec<Section>,
    block: BTreeMap<String, pages::Block>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Section {
    pub name: String,
    pub commands: Vec<String>,
    pub seconds: u64,
    pub factor: Option<usize>,
    #[serde(default)]
    pub smoke: String,
    #[serde(default)]
    pub repeats: bool,
    #[serde(default)]
    pub overlaps: bool,
    #[serde(default)]
    pub has_limits: bool,
}

/// The results, by section.
pub type Samples = BTreeMap<String, Measured>;

#[derive(Deserialize, Serialize)]
pub struct Measured {
    pub setup: Setup,
    pub rounds: usize,
    pub commands: Vec<String>,
    /// The JSON output of each run of each command.
    pub outputs: Value,
}

#[derive(Clone, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Setup {
    pub agent: String,
    /// The Cargo profile of the benchmarks, which contain the clients and servers.
    pub benchmarks: String,
    pub peers: String,
    pub machine: String,
}

/// The root of the checkout.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

pub fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path)
        .map_err(|error| format!("cannot read {}: {error}", path.display()).into())
}

/// Replaces a file atomically, so that an interrupted run keeps its earlier results.
pub fn write(path: &Path, text: &str) -> Result<()> {
    let new = path.with_extension("new");
    std::fs::create_dir_all(path.with_file_name(""))
        .and_then(|()| std::fs::write(&new, text))
        .and_then(|()| std::fs::rename(&new, path))
        .map_err(|error| format!("cannot write {}: {error}", path.display()).into())
}

pub fn plan() -> Result<Plan> {
    toml::from_str(&read(&root().join(PLAN))?).map_err(|error| format!("{PLAN}: {error}").into())
}

pub fn load(dir: &Path) -> Result<Samples> {
    let path = dir.join(SAMPLES);
    if !path.exists() {
        return Ok(Samples::new());
    }
    serde_json::from_str(&read(&path)?).map_err(|error| format!("{SAMPLES}: {error}").into())
}

/// Replaces one section. Each has its own line, so that a diff shows which were measured.
pub fn store(dir: &Path, section: &str, mut measured: Measured) -> Result<()> {
    round(&mut measured.outputs);
    let mut samples = load(dir)?;
    samples.insert(section.to_owned(), measured);
    let line = |(name, measured)| format!("{}: {}", json!(name), json!(measured));
    let lines = Vec::from_iter(samples.iter().map(line)).join(",\n");
    write(&dir.join(SAMPLES), &format!("{{\n{lines}\n}}\n"))
}

/// Keeps three decimals.
fn round(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(round),
        Value::Object(fields) => fields.values_mut().for_each(round),
        _ if value.is_f64() => *value = json!(value.as_f64().map(|n| (n * 1e3).round() / 1e3)),
        _ => {}
    }
}
