//! `[cluster.history]`: retention and anonymisation of the connection history.

use crate::problems::Checker;
use crate::units::{ByteSize, LongDuration, RETENTION_MAX_DAYS};
use ha_core::base::time::format_duration;
use ha_core::model::Journal;
use serde::Deserialize;
use std::time::Duration;
use toml::Spanned;

/// A shorter retention would cost more than it is worth.
const RETENTION_MIN: Duration = Duration::from_secs(60);
/// Each segment file must have room for one batch of records.
const SIZE_MIN: u64 = 1 << 20;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawHistory {
    /// How long entries are kept, from 1m. 0 disables the history and deletes it. Default: `"30d"`.
    pub retention: Option<Spanned<LongDuration>>,
    /// Disk space per node, from 1M. The oldest entries are deleted first. Default: `"256M"`.
    pub size: Option<Spanned<ByteSize>>,
    /// Leading bits of an IPv4 client address to record. Default: `32`.
    pub mask: Option<Spanned<u8>>,
    /// The same for IPv6. Default: `128`.
    pub mask6: Option<Spanned<u8>>,
}

pub(crate) fn parse(checker: &mut Checker<'_>, raw: Option<&RawHistory>) -> Journal {
    let default = Journal::default();
    let Some(raw) = raw else { return default };
    let keep = raw.retention.as_ref().map_or(default.keep, |found| {
        let LongDuration(keep) = *found.get_ref();
        if !keep.is_zero() && keep < RETENTION_MIN {
            let remedy =
                format!("use 1m to {RETENTION_MAX_DAYS}d, or 0 to disable the connection history");
            checker.problem(
                found.span().start,
                "cluster.history.retention",
                format_duration(keep),
                remedy,
            );
        }
        keep
    });
    let size = raw.size.as_ref().map_or(default.size, |found| {
        let ByteSize(size) = *found.get_ref();
        if size < SIZE_MIN {
            let remedy = "use \"1M\" or more per node; \"256M\" is recommended";
            checker.problem(found.span().start, "cluster.history.size", size, remedy);
        }
        size
    });
    let (mask, mask6) = (raw.mask.as_ref(), raw.mask6.as_ref());
    Journal {
        keep,
        size,
        mask_v4: checker.leading_bits("cluster.history.mask", mask, 32, default.mask_v4),
        mask_v6: checker.leading_bits("cluster.history.mask6", mask6, 128, default.mask_v6),
    }
}
