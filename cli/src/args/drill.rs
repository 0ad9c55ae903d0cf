//! Arguments of `drill`.

use std::time::Duration;

use clap::Args;
use ha_core::base::units::parse_duration;
use ha_core::control::drill::Fault;

use super::Yes;

#[derive(Debug, Args)]
pub struct DrillArgs {
    /// Take the VIP only from this node; repeatable [default: every node that can own it]
    #[arg(long, value_name = "NODE", value_delimiter = ',', value_parser = ha_core::base::list::item)]
    pub node: Vec<String>,
    /// Run only this step: handover, suspend or kill (on two servers, kill includes suspend); repeatable [default: all three]
    #[arg(long, value_name = "STEP", value_parser = parse_step)]
    pub step: Vec<Fault>,
    /// How long the cluster may take to become healthy again after a step
    #[arg(long, value_name = "LIMIT", default_value = "5m", value_parser = parse_duration)]
    pub healthy_within: Duration,
    #[command(flatten)]
    pub yes: Yes,
}

fn parse_step(word: &str) -> Result<Fault, &'static str> {
    Fault::from_word(word).ok_or("use handover, suspend or kill")
}
