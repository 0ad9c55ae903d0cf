//! Lists of ports as a user types them.

const RANGES_MAX: usize = 64;

pub(crate) struct Ports {
    /// The elements of a TOML array.
    pub listeners: String,
    pub first_tcp: u16,
}

/// Accepts only what is also a TOML integer.
pub(crate) fn number(text: &str) -> Option<u16> {
    text.parse().ok().filter(|_| !text.starts_with(['0', '+']))
}

/// Spaces also separate, because PowerShell can turn an unquoted list into words.
pub(crate) fn parse(text: &str) -> Option<Ports> {
    let (mut ranges, mut listeners) = (Vec::new(), Vec::new());
    for word in ha_core::base::list::words(text) {
        let udp = word.strip_prefix("udp/");
        let (is_tcp, range) = (udp.is_none(), udp.unwrap_or(word));
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last) = (number(first)?, number(last)?);
        let overlaps =
            |&(tcp, from, to): &(bool, u16, u16)| tcp == is_tcp && from <= last && first <= to;
        if first > last || ranges.len() == RANGES_MAX || ranges.iter().any(overlaps) {
            return None;
        }
        ranges.push((is_tcp, first, last));
        listeners.push(number(word).map_or_else(|| format!("\"{word}\""), |n| n.to_string()));
    }
    Some(Ports {
        listeners: listeners.join(", "),
        first_tcp: ranges.iter().find(|(is_tcp, ..)| *is_tcp)?.1,
    })
}
