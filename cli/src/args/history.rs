//! Arguments of `history` and `whereis`.

use std::convert::Infallible;

use clap::{Args, Subcommand};
use ha_core::base::network::typed_client;

use super::Yes;
use crate::local_time;

#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("past").multiple(true)))]
pub struct WhereisArgs {
    /// Client IP address or host name
    #[arg(value_parser = client)]
    pub client: String,
    /// Include the client's connection history; requires the history permission
    #[arg(long, group = "past")]
    pub history: bool,
    /// Show the servers that the client last used at this local time (10:15, "2026-12-18 10:15") or
    /// this long ago (2h); requires the history permission
    #[arg(long, value_name = "TIME", value_parser = local_time::until, group = "past", visible_alias = "until")]
    pub at: Option<u64>,
    /// With --history or --at: only sessions since this time, or within this period
    #[arg(long, value_name = "TIME", value_parser = local_time::since, requires = "past")]
    pub since: Option<u64>,
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct HistoryArgs {
    /// Filter by client IP address, network or host name
    #[arg(long, default_value = "", hide_default_value = true, value_parser = client)]
    pub client: String,
    /// Filter by BACKEND/SERVER or BACKEND/*
    #[arg(long, default_value = "", hide_default_value = true)]
    pub server: String,
    /// Only sessions since this local time (10:15, "2026-12-18 10:15"), or within this period (2h)
    #[arg(long, value_name = "TIME", value_parser = local_time::since)]
    pub since: Option<u64>,
    /// Only sessions that had begun by this local time, or this long ago
    #[arg(long, value_name = "TIME", value_parser = local_time::until)]
    pub until: Option<u64>,
    /// List only the jobs that were cut, and must be sent again
    #[arg(long, conflicts_with_all = ["limit", "after"])]
    pub cut: bool,
    /// Sessions per page, newest first (at most 5000)
    #[arg(long, default_value_t = 100)]
    pub limit: u32,
    /// Show the next page, using the value printed at the end of the previous one
    #[arg(
        long,
        value_name = "PAGE",
        default_value = "",
        hide_default_value = true
    )]
    pub after: String,
    #[command(subcommand)]
    pub command: Option<HistoryCommand>,
}

#[derive(Debug, Subcommand)]
pub enum HistoryCommand {
    /// Erase clients from the connection history; an unreachable node does so when it returns
    Erase {
        /// Client IP address or network
        client: String,
        #[command(flatten)]
        yes: Yes,
    },
}

/// The value parser of a client to look up.
pub(super) fn client(text: &str) -> Result<String, Infallible> {
    Ok(typed_client(text))
}
