//! Arguments of `outages`.

use clap::Args;
use ha_config::month::Month;
use jiff::tz::TimeZone;

#[derive(Debug, Args)]
pub struct OutagesArgs {
    /// One of the last 13 months [default: the current month]
    #[arg(long, value_name = "YYYY-MM")]
    pub month: Option<Month>,
    /// Report only this frontend or floating IP
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,
    /// Time zone of the month and the times [default: that of this machine]
    #[arg(long, value_name = "ZONE", value_parser = parse_zone)]
    pub time_zone: Option<TimeZone>,
    /// Print CSV, as the web UI exports it
    #[arg(long)]
    pub csv: bool,
}

fn parse_zone(name: &str) -> Result<TimeZone, &'static str> {
    ha_config::zone::named(name).ok_or("use a name such as Europe/Berlin or UTC")
}
