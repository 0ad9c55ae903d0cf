//! The IP Helper calls of native mode. The tests change the machine's addresses, so they run only on
//! request: as an administrator, with an unused address of a local subnet in `HA_SPARE_ADDRESS`.

use ha_os::boot_now;
use ha_vip_native::{AddressEntry, AddressState, Binding, Detection, IpStack};
use ha_vip_packet::measure::Target;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A lifetime that outlasts a test.
const LONG: u32 = 300;

/// The exclusive use of the spare address. Dropping it removes the address.
struct Spare {
    stack: Arc<dyn IpStack>,
    binding: Binding,
    target: Target,
    _turn: MutexGuard<'static, ()>,
}

impl Spare {
    fn take() -> Spare {
        static TURN: Mutex<()> = Mutex::new(());
        let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let address = std::env::var("HA_SPARE_ADDRESS").expect("HA_SPARE_ADDRESS is set");
        let address = address.parse().expect("an IPv4 address");
        let target = Target::find(address, None).expect("a spare address");
        let stack = ha_vip_native::system().expect("the IP stack");
        let mut adapters = stack.adapters().expect("the adapters").into_iter();
        let index = adapters
            .find(|a| a.name == target.interface())
            .expect("the adapter")
            .index;
        Spare {
            stack,
            binding: Binding { index, address },
            target,
            _turn: turn,
        }
    }

    fn add(&self, detection: Detection) -> std::io::Result<()> {
        self.stack
            .add(self.binding, self.target.subnet.prefix, LONG, detection)
    }

    fn entry(&self, address: Ipv4Addr) -> Option<AddressEntry> {
        let binding = Binding {
            address,
            ..self.binding
        };
        let table = self.stack.addresses().expect("the addresses");
        table.into_iter().find(|entry| entry.binding == binding)
    }

    fn state(&self) -> Option<AddressState> {
        self.entry(self.binding.address).map(|entry| entry.state)
    }

    fn can_bind(&self) -> bool {
        TcpListener::bind((self.binding.address, 0)).is_ok()
    }
}

impl Drop for Spare {
    fn drop(&mut self) {
        let _ = self.stack.remove(self.binding);
    }
}

#[track_caller]
fn until(is_done: impl Fn() -> bool) {
    let start = boot_now();
    while !is_done() {
        assert!(boot_now() - start < Duration::from_secs(60), "timed out");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
#[ignore = "needs HA_SPARE_ADDRESS"]
fn an_optimistic_address_is_usable_at_once_and_is_not_a_source() {
    let spare = Spare::take();
    let Target {
        spare: address,
        own,
        ..
    } = spare.target;
    spare.add(Detection::Optimistic).unwrap();
    assert_eq!(spare.state(), Some(AddressState::Usable));
    assert!(spare.can_bind());
    assert!(spare.entry(address).unwrap().is_managed());
    assert!(!spare.entry(own).unwrap().is_managed());
    assert!(spare.add(Detection::Optimistic).is_err());

    // Windows otherwise prefers the source with the longest common prefix. Nothing is sent.
    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    socket
        .connect((Ipv4Addr::from_bits(address.to_bits() ^ 1), 9))
        .unwrap();
    assert_eq!(socket.local_addr().unwrap().ip(), own);
}

#[test]
#[ignore = "needs HA_SPARE_ADDRESS"]
fn renewals_do_not_restart_duplicate_address_detection() {
    let spare = Spare::take();
    spare.add(Detection::Ordinary).unwrap();
    assert_eq!(spare.state(), Some(AddressState::Tentative));
    until(|| {
        spare.stack.renew(spare.binding, LONG).unwrap();
        spare.state() == Some(AddressState::Usable)
    });
}

#[test]
#[ignore = "needs HA_SPARE_ADDRESS"]
fn a_renewal_changes_only_the_lifetime() {
    let spare = Spare::take();
    let address = spare.binding.address;
    spare.add(Detection::Optimistic).unwrap();
    let listener = TcpListener::bind((address, 0)).unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (mut server, _) = listener.accept().unwrap();

    spare.stack.renew(spare.binding, 2 * LONG).unwrap();
    let entry = spare.entry(address).unwrap();
    assert!(
        entry.lifetime > Some(LONG) && entry.skip_as_source,
        "{entry:?}"
    );
    let with_prefix = (address.into(), spare.target.subnet.prefix);
    let adapters = spare.stack.adapters().unwrap();
    assert!(
        adapters.iter().any(|a| a.addresses.contains(&with_prefix)),
        "{adapters:?}"
    );
    client.write_all(b"x").unwrap();
    server.read_exact(&mut [0]).unwrap();
}

#[test]
#[ignore = "needs HA_SPARE_ADDRESS"]
fn an_address_expires_although_nothing_reads_the_table() {
    let spare = Spare::take();
    spare.add(Detection::Optimistic).unwrap();
    assert!(spare.can_bind());
    spare.stack.renew(spare.binding, 1).unwrap();
    until(|| !spare.can_bind());
    assert_ne!(spare.state(), Some(AddressState::Usable));
}

#[test]
#[ignore = "needs HA_SPARE_ADDRESS"]
fn a_removed_address_stays_removed_and_gets_no_arp_reply() {
    let spare = Spare::take();
    spare.add(Detection::Optimistic).unwrap();
    spare.stack.remove(spare.binding).unwrap();
    assert!(spare.stack.renew(spare.binding, LONG).is_err());
    assert_eq!((spare.state(), spare.can_bind()), (None, false));
    assert_eq!(spare.stack.resolve(spare.binding, None).unwrap(), None);
    for index in [spare.binding.index, 0x00ff_fffe] {
        spare
            .stack
            .remove(Binding {
                index,
                ..spare.binding
            })
            .unwrap();
    }
}
