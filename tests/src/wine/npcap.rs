//! Installs and controls the stand-in for Npcap, which is in `wpcap.c`.

use std::sync::OnceLock;

use super::{Windows, programs};

/// The behaviour of a machine's network adapter. By default it passes on what the sender's offloads
/// produced, as between guests of one hypervisor.
#[derive(Clone, Copy, Debug, Default)]
pub struct Adapter {
    /// Coalesced segments keep the checksums of their first segment.
    pub stale_checksums: bool,
    /// Coalesced segments have zeros as checksums. With `stale_checksums`, the two alternate.
    pub zeroed_checksums: bool,
    /// Every second segment between 200 bytes and the MTU also counts as coalesced.
    pub coalesces_below_mtu: bool,
    /// The VLAN that is set in the driver.
    pub vlan: Option<u16>,
    pub is_removed: bool,
}

impl Adapter {
    /// Every fault that clients must not notice.
    pub const FAULTY: Adapter = Adapter {
        stale_checksums: true,
        zeroed_checksums: true,
        coalesces_below_mtu: false,
        vlan: Some(12),
        is_removed: false,
    };

    /// All faults at once, and with `HA_FULL=1` also each alone. `HA_ADAPTER` selects one by name.
    pub fn selected() -> Vec<Adapter> {
        let names = match std::env::var("HA_ADAPTER") {
            Ok(name) => name,
            Err(_) if std::env::var_os("HA_FULL").is_some() => "all,stale,zeroed,vlan,none".into(),
            Err(_) => "all".into(),
        };
        names.split(',').map(Adapter::named).collect()
    }

    fn named(name: &str) -> Adapter {
        let mut adapter = Adapter::default();
        match name {
            "all" => adapter = Adapter::FAULTY,
            "stale" => adapter.stale_checksums = true,
            "zeroed" => adapter.zeroed_checksums = true,
            "vlan" => adapter.vlan = Adapter::FAULTY.vlan,
            "none" => {}
            _ => panic!("HA_ADAPTER must be all, stale, zeroed, vlan or none, not {name:?}"),
        }
        adapter
    }
}

impl Windows {
    /// Puts the stand-in where the Npcap installer puts its library.
    pub fn install_npcap(&self) {
        static LIBRARY: OnceLock<Vec<u8>> = OnceLock::new();
        let library = LIBRARY.get_or_init(|| {
            let (source, built) = (include_str!("wpcap.c"), self.path(r"C:\stand-in.dll"));
            programs::compile(source, "-shared -liphlpapi -lntdll", &built);
            std::fs::read(built).expect("the library")
        });
        self.replace(r"C:\windows\system32\Npcap\wpcap.dll", library);
    }

    /// A change restarts the adapter. The registry shows it once a program has opened the adapter.
    pub fn set_adapter(&self, adapter: Adapter) {
        let numbers = [
            adapter.stale_checksums.into(),
            adapter.zeroed_checksums.into(),
            adapter.coalesces_below_mtu.into(),
            adapter.vlan.unwrap_or(0),
            adapter.is_removed.into(),
        ];
        let text = numbers.map(|number| number.to_string()).join(" ");
        self.replace(r"C:\adapter\settings", text.as_bytes());
    }

    /// Whether the stand-in has passed this `NOTE` on a machine whose adapter was set.
    pub fn npcap_noted(&self, note: &str) -> bool {
        self.path(r"C:\adapter").join(note).exists()
    }
}
