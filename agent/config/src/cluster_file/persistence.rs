//! `[backend.persistence]`: sticky sessions.

use crate::problems::Checker;
use crate::units::LongDuration;
use crate::values::{NAME_REMEDY, is_name};
use ha_core::model::{BindingMode, Persistence};
use serde::Deserialize;
use toml::Spanned;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawPersistence {
    /// What identifies a client. There is no other value. Default: `"client-ip"`.
    pub by: Option<Spanned<String>>,
    /// Minimum lifetime after the last use, above 0. An entry can last a quarter longer.
    /// Default: `"30m"`.
    pub expire: Option<Spanned<LongDuration>>,
    /// Stick table. Backends that share one send a client to the same host. Default: the group's or
    /// backend's name.
    pub table: Option<Spanned<String>>,
    /// IPv4 prefix length that identifies a client. Default: `32`.
    pub mask: Option<Spanned<u8>>,
    /// The same for IPv6. Default: `128`.
    pub mask6: Option<Spanned<u8>>,
    /// `"commit"` delays the first byte, for up to 200 ms, until a majority has stored a new entry.
    /// `"async"` forwards at once. Default: `"commit"`.
    pub mode: Option<Spanned<String>>,
}

pub(crate) fn parse(checker: &mut Checker<'_>, raw: &RawPersistence, backend: &str) -> Persistence {
    let default = Persistence::default();
    checker.choice(
        "backend.persistence.by",
        raw.by.as_ref(),
        &[("client-ip", ())],
        (),
    );
    let (mask, mask6) = (raw.mask.as_ref(), raw.mask6.as_ref());
    let mask_v4 = checker.leading_bits("backend.persistence.mask", mask, 32, default.mask_v4);
    let mask_v6 = checker.leading_bits("backend.persistence.mask6", mask6, 128, default.mask_v6);
    let table = raw
        .table
        .as_ref()
        .map_or_else(|| backend.to_owned(), |g| g.get_ref().clone());
    if let Some(g) = raw.table.as_ref().filter(|g| !is_name(g.get_ref())) {
        checker.invalid("backend.persistence.table", g, NAME_REMEDY);
    }
    Persistence {
        expire: raw.expire.as_ref().map_or(default.expire, |e| {
            let (at, expire) = (e.span().start, e.get_ref().0);
            checker.above_zero(at, "backend.persistence.expire", expire);
            expire
        }),
        table,
        mask_v4,
        mask_v6,
        mode: checker.choice(
            "backend.persistence.mode",
            raw.mode.as_ref(),
            &[
                ("commit", BindingMode::Commit),
                ("async", BindingMode::Async),
            ],
            default.mode,
        ),
    }
}
