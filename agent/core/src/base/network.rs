//! IP networks and host names. A network is `10.9.0.0/16`, `10.9.0.0/255.255.0.0` or one address.

use super::text::is_control;
use ipnet::IpNet;
use serde::Serialize;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

/// Records store these fields, and replicated maps are sorted by them in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Network {
    /// The first address; its host bits are zero.
    pub address: IpAddr,
    /// At most 32 for IPv4 and 128 for IPv6.
    pub prefix: u8,
}

pub(crate) const fn bits(address: IpAddr) -> u8 {
    match address {
        IpAddr::V4(_) => 32,
        IpAddr::V6(_) => 128,
    }
}

impl Network {
    /// Returns the network that contains `address`. A prefix that is too long is clamped.
    pub fn of(address: IpAddr, prefix: u8) -> Network {
        let address = address.to_canonical();
        Network {
            address: mask(address, prefix, prefix),
            prefix: prefix.min(bits(address)),
        }
    }

    pub fn overlaps(&self, other: Network) -> bool {
        let prefix = self.prefix.min(other.prefix);
        let same_family = self.address.is_ipv4() == other.address.is_ipv4();
        same_family && mask(self.address, prefix, prefix) == mask(other.address, prefix, prefix)
    }

    /// An IPv4-mapped IPv6 address counts as its IPv4 address.
    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        address.is_ipv4() == self.address.is_ipv4()
            && mask(address, self.prefix, self.prefix) == self.address
    }
}

/// Why a text is not a network. The message continues a sentence whose subject is the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseNetworkError {
    #[error("is not an IP address")]
    Address,
    #[error("needs a prefix length of 0 to {0}")]
    Prefix(u8),
    #[error("has an invalid netmask: a valid one is 255.255.255.0, for example")]
    Netmask,
    /// Ambiguous: it could mean the address or the network.
    #[error("has host bits set: the network is {0}")]
    Bits(Network),
}

/// The prefix length of a netmask, or `None` if its bits are not contiguous.
pub fn netmask_prefix(netmask: Ipv4Addr) -> Option<u8> {
    ipnet::ipv4_mask_to_prefix(netmask).ok()
}

/// Parses `ADDRESS`, `ADDRESS/LENGTH` or `ADDRESS/NETMASK`. The address may have host bits.
pub fn address_and_prefix(text: &str) -> Result<(IpAddr, Option<u8>), ParseNetworkError> {
    let (address, suffix) = text.split_once('/').unzip();
    let address = address.unwrap_or(text).parse::<IpAddr>();
    let address = address.map_err(|_| ParseNetworkError::Address)?;
    let prefix = suffix.map(|suffix| {
        if address.is_ipv4() && suffix.contains('.') {
            let prefix = suffix.parse().ok().and_then(netmask_prefix);
            return prefix.ok_or(ParseNetworkError::Netmask);
        }
        let prefix = suffix.parse::<u8>().ok().filter(|p| *p <= bits(address));
        prefix.ok_or(ParseNetworkError::Prefix(bits(address)))
    });
    Ok((address, prefix.transpose()?))
}

/// A netmask that a list of networks has as an entry, as in `10.0.5.0 255.255.255.0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the netmask {netmask} is a separate entry, which matches no client; {}", self.remedy())]
pub struct StrayNetmask {
    pub netmask: Ipv4Addr,
    /// The network whose address the list has as a single host. Without one, the list may work.
    pub meant: Option<Network>,
}

impl StrayNetmask {
    /// Ignores the order, because some lists are stored sorted. 255.255.255.255 does not count,
    /// because its address is a single host either way.
    pub fn find(list: &[Network]) -> Option<StrayNetmask> {
        let hosts = || {
            list.iter().filter_map(|network| match network.address {
                IpAddr::V4(host) if network.prefix == 32 => Some(host),
                _ => None,
            })
        };
        let found = hosts().filter_map(|netmask| {
            let prefix = netmask_prefix(netmask).filter(|p| (8..32).contains(p))?;
            let meant = hosts()
                .filter(|host| host.octets()[0] != 255)
                .find(|host| (*host & netmask) == *host);
            let meant = meant.map(|host| Network::of(host.into(), prefix));
            Some(StrayNetmask { netmask, meant })
        });
        found.min_by_key(|stray| stray.meant.is_none())
    }

    /// Refuses a list that has lost a network in this way.
    pub fn check(list: &[Network]) -> Result<(), StrayNetmask> {
        Self::find(list)
            .filter(|stray| stray.meant.is_some())
            .map_or(Ok(()), Err)
    }

    pub fn remedy(&self) -> String {
        match self.meant {
            Some(meant) => format!("write the network as one entry, such as {meant}"),
            None => "remove it, or write the network as one entry, such as 10.0.5.0/24".to_owned(),
        }
    }
}

impl FromStr for Network {
    type Err = ParseNetworkError;
    fn from_str(text: &str) -> Result<Self, ParseNetworkError> {
        let (address, prefix) = address_and_prefix(text)?;
        let address = if prefix.is_none() {
            address.to_canonical()
        } else {
            address
        };
        let prefix = prefix.unwrap_or(bits(address));
        // An IPv4-mapped network would match nothing: clients are identified by their IPv4 address.
        if address.to_canonical() != address {
            return Err(ParseNetworkError::Address);
        }
        let network = Network {
            address: mask(address, prefix, prefix),
            prefix,
        };
        if network.address == address {
            Ok(network)
        } else {
            Err(ParseNetworkError::Bits(network))
        }
    }
}

/// A single address is shown without a prefix length.
impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Network::of(self.address, u8::MAX) {
            return write!(f, "{}", self.address);
        }
        write!(f, "{}/{}", self.address, self.prefix)
    }
}

/// The client's address cut to the leading `v4` or `v6` bits. IPv4 clients that arrive on an IPv6
/// socket (`::ffff:a.b.c.d`) count as IPv4.
pub fn mask(client: IpAddr, v4: u8, v6: u8) -> IpAddr {
    let client = client.to_canonical();
    let prefix = if client.is_ipv4() { v4 } else { v6 };
    // A prefix that is too long keeps the whole address.
    IpNet::new(client, prefix).map_or(client, |network| network.network())
}

/// Accepts a resolvable name. A numeric last label indicates a mistyped IP address.
pub fn is_dns_name(name: &str) -> bool {
    let labels = name.strip_suffix('.').unwrap_or(name).split('.');
    let letter = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    let is_label = |label: &str| {
        let length = (1..=63).contains(&label.len());
        length && label.chars().all(letter) && !label.starts_with('-') && !label.ends_with('-')
    };
    let last = labels.clone().next_back().unwrap_or_default();
    let is_number = last.chars().all(|c| c.is_ascii_digit());
    name.len() <= 253 && !is_number && labels.into_iter().all(is_label)
}

/// Whether a name is an IPv4 address with a typing error or a range in its last part, such as
/// `10.0.0.5l` or `10.0.0.5-9`. No top-level domain starts with a digit or has only one letter.
pub fn is_mistyped_address(name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(first, last)| {
        let letters = last.chars().filter(char::is_ascii_alphabetic).count();
        format!("{first}.0").parse::<Ipv4Addr>().is_ok()
            && last.parse::<u8>().is_err()
            && (letters < 2 || last.starts_with(|c: char| c.is_ascii_digit()))
    })
}

/// The name or address in the value of a `Host` header.
pub fn host_without_port(host: &str) -> &str {
    let bracketed = host.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let parts = bracketed.or_else(|| host.rsplit_once(':'));
    parts.map_or(host, |(name, _)| name)
}

/// Prepares a client's address for a search. It removes spaces, the port that a log adds, and the
/// zeros with which a printer's panel pads decimal numbers. The caller validates the result.
pub fn typed_client(text: &str) -> String {
    let trimmed = text.trim_matches(|c: char| c.is_whitespace() || is_control(c));
    if trimmed.is_empty() {
        // An empty text would select all clients.
        return text.to_owned();
    }
    for socket in [trimmed, &format!("{trimmed}:0")] {
        // An IPv6 address can have its brackets without a port.
        if let Ok(socket) = socket.parse::<SocketAddr>() {
            return socket.ip().to_string();
        }
    }
    let host = match trimmed.split_once(':') {
        Some((host, port)) if host.contains('.') && port.parse::<u16>().is_ok() => host,
        _ => trimmed,
    };
    let (address, prefix) = host.split_at(host.find('/').unwrap_or(host.len()));
    if !address
        .chars()
        .all(|c| c.is_ascii_digit() || ".*".contains(c))
    {
        return host.to_owned();
    }
    let numbers = address.split('.').map(|part| match part.parse::<u8>() {
        Ok(number) if part.len() <= 3 => number.to_string(),
        _ => part.to_owned(),
    });
    Vec::from_iter(numbers).join(".") + prefix
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_loses_its_port_and_brackets() {
        let hosts = ["a.example", "a.example:443", "[::1]", "[::1]:443"];
        let names = ["a.example", "a.example", "::1", "::1"];
        assert_eq!(hosts.map(host_without_port), names);
    }

    #[test]
    fn a_network_contains_addresses_with_its_prefix() {
        for (network, inside, outside) in [
            ("10.9.0.0/16", "10.9.255.1", "10.10.0.1"),
            ("10.0.4.0/255.255.254.0", "10.0.5.255", "10.0.6.0"),
            ("10.0.0.5", "10.0.0.5", "10.0.0.4"),
            ("10.0.0.5", "::ffff:10.0.0.5", "::10.0.0.5"),
            ("0.0.0.0/0", "1.2.3.4", "2001:db8::1"),
            ("2001:db8::/32", "2001:db8:1::1", "2001:db9::1"),
            ("::/0", "fe80::1", "10.0.0.1"),
        ] {
            let network: Network = network.parse().unwrap();
            assert!(
                network.contains(inside.parse().unwrap()),
                "{network} {inside}"
            );
            assert!(
                !network.contains(outside.parse().unwrap()),
                "{network} {outside}"
            );
        }
    }

    #[test]
    fn a_mask_may_keep_no_bit_or_all_bits() {
        for (client, v4, v6, masked) in [
            ("10.9.8.7", 0, 128, "0.0.0.0"),
            ("10.9.8.7", 33, 0, "10.9.8.7"),
            ("::ffff:10.9.8.7", 23, 128, "10.9.8.0"),
            ("fd00::7", 32, 0, "::"),
            ("fd00::7", 0, 127, "fd00::6"),
            ("fd00::7", 0, 255, "fd00::7"),
        ] {
            assert_eq!(mask(client.parse().unwrap(), v4, v6).to_string(), masked);
        }
        assert_eq!(netmask_prefix(Ipv4Addr::UNSPECIFIED), Some(0));
        assert_eq!(netmask_prefix(Ipv4Addr::BROADCAST), Some(32));
        assert_eq!(netmask_prefix(Ipv4Addr::new(255, 0, 255, 0)), None);
    }

    #[test]
    fn invalid_networks_have_a_reason() {
        for (text, why) in [
            ("", "is not an IP address"),
            ("10.0.0", "is not an IP address"),
            ("10.0.0.0/33", "needs a prefix length of 0 to 32"),
            ("10.0.0.0/", "needs a prefix length of 0 to 32"),
            (
                "10.0.0.0/0.0.0.255",
                "has an invalid netmask: a valid one is 255.255.255.0, for example",
            ),
            ("::/255.0.0.0", "needs a prefix length of 0 to 128"),
            ("::/129", "needs a prefix length of 0 to 128"),
            ("::ffff:10.0.0.0/104", "is not an IP address"),
            (
                "10.0.0.5/24",
                "has host bits set: the network is 10.0.0.0/24",
            ),
        ] {
            assert_eq!(
                text.parse::<Network>().unwrap_err().to_string(),
                why,
                "{text}"
            );
        }
    }

    #[test]
    fn a_network_round_trips_through_text() {
        for text in ["10.9.0.0/16", "10.0.0.5", "2001:db8::/32", "0.0.0.0/0"] {
            let network: Network = text.parse().unwrap();
            assert_eq!(network.to_string(), text);
        }
    }

    #[test]
    fn a_typed_client_loses_only_its_port_and_padding() {
        for (text, plain) in [
            ("010.099.001.000", "10.99.1.0"),
            ("\u{200e} 10.99.1.1\t", "10.99.1.1"),
            ("10.099.1.1:9100", "10.99.1.1"),
            ("[fd00::1]", "fd00::1"),
            ("[fd00::1]:9100", "fd00::1"),
            ("007.example.org:631", "007.example.org"),
            ("10.099.*", "10.99.*"),
            ("10.099.000.000/16", "10.99.0.0/16"),
        ] {
            assert_eq!(typed_client(text), plain);
        }
        for text in ["", " ", "fd00::1:9100", "10:15", "10.0.0.1:x", "0177.0.0.1"] {
            assert_eq!(typed_client(text), text);
        }
    }
}
