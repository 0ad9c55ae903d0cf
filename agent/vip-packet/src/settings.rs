//! The settings of a Windows adapter's driver that affect packet mode. Does no I/O.

use ha_vip::Interference;

/// An adapter's advanced properties. A field is `None` if the driver has no such setting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdapterSettings {
    /// The driver's description and version.
    pub driver: Option<String>,
    /// Whether receive segment coalescing (RSC) is enabled for TCP over IPv4. A team or a virtual
    /// switch can lack the setting although its members coalesce.
    pub rsc: Option<bool>,
    /// Whether the adapter coalesces UDP datagrams.
    pub udp_rsc: Option<bool>,
    /// The VLAN that the driver tags frames with.
    pub vlan: Option<u16>,
}

impl AdapterSettings {
    /// Interprets the registry values that `value` returns for each keyword.
    pub fn read(value: impl Fn(&str) -> Option<String>) -> AdapterSettings {
        let number = |keyword| value(keyword)?.trim().parse::<u16>().ok();
        let version = value("DriverVersion").map(|version| format!(" {version}"));
        AdapterSettings {
            driver: value("DriverDesc").map(|name| name + &version.unwrap_or_default()),
            rsc: number("*RscIPv4").map(|value| value != 0),
            udp_rsc: number("*UdpRsc").map(|value| value != 0),
            vlan: number("VlanID").filter(|id| (1..4095).contains(id)),
        }
    }

    /// The PowerShell line that disables all coalescing that is enabled. It restarts the adapter.
    pub fn disable_coalescing(&self, adapter: &str) -> Option<String> {
        let name = quoted_name(adapter);
        let tcp = format!("Disable-NetAdapterRsc -Name {name} -IPv4");
        let udp = format!(
            "Set-NetAdapterAdvancedProperty -Name {name} -RegistryKeyword '*UdpRsc' -RegistryValue 0"
        );
        let enabled = [(self.rsc, tcp), (self.udp_rsc, udp)].into_iter();
        let commands = enabled.filter_map(|(is_on, command)| is_on?.then_some(command));
        commands.reduce(|first, second| format!("{first}; {second}"))
    }

    /// An adapter may leave the checksums of coalesced packets invalid, and Npcap does not pass on
    /// the flag that says so.
    pub(crate) fn coalescing(&self, adapter: &str) -> Option<Interference> {
        let command = self.disable_coalescing(adapter)?;
        let effect = match self.rsc {
            Some(true) => "uploads can be slow",
            _ => "UDP datagrams can be lost",
        };
        Some(Interference {
            found: format!(
                "receive segment coalescing (RSC) is enabled on {adapter}, so frames can arrive with invalid checksums and {effect}"
            ),
            remedy: format!("run `{command}`, which restarts the adapter"),
        })
    }
}

/// A PowerShell literal for `-Name`, which takes a wildcard pattern.
fn quoted_name(adapter: &str) -> String {
    let escaped = adapter.chars().flat_map(|c| match c {
        // Typographic single quotes also end a string.
        '\'' | '\u{2018}'..='\u{201b}' => vec![c, c],
        '*' | '?' | '[' | ']' | '`' => vec!['`', c],
        _ => vec![c],
    });
    format!("'{}'", String::from_iter(escaped))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(values: &[(&str, &str)]) -> AdapterSettings {
        AdapterSettings::read(|key| Some(values.iter().find(|v| v.0 == key)?.1.to_owned()))
    }

    #[test]
    fn a_missing_keyword_is_unknown_and_vlan_0_is_no_vlan() {
        assert_eq!(read(&[("VlanID", "0")]), AdapterSettings::default());
        let settings = read(&[("VlanID", "12"), ("*RscIPv4", "0")]);
        assert_eq!((settings.vlan, settings.rsc), (Some(12), Some(false)));
        assert_eq!(settings.coalescing("LAN"), None);
    }

    #[test]
    fn the_remedy_disables_what_is_enabled_on_that_adapter_only() {
        assert_eq!(
            read(&[("*RscIPv4", "1")]).disable_coalescing("Bob's [2]’"),
            Some("Disable-NetAdapterRsc -Name 'Bob''s `[2`]’’' -IPv4".to_owned())
        );
        let udp = read(&[("*RscIPv4", "0"), ("*UdpRsc", "1")]).coalescing("LAN");
        assert!(udp.unwrap().remedy.starts_with("run `Set-NetAdapterAdv"));
    }
}
