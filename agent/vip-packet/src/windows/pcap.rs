//! The Npcap handles of one adapter. A handle is not thread-safe, so each direction has its own.
//!
//! Npcap also captures the frames that this machine sends, and passes injected frames for this
//! machine's MAC address to Windows. Clients on the VIP owner need both, and also need Windows to
//! accept an ARP reply that names its own MAC address, which is unproven.

use super::library::{self, Library, PacketHeader, Pcap, Program, SendQueue, text};
use crate::adapter::Adapter;
use crate::device::{self, Batch, CAPTURE_BUFFER, READ_TIMEOUT, Sent};
use crate::engine::Frame;
use crate::error::{DeviceError, LinkFailure};
use crate::npcap;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_vip::frames::Mac;
use std::ffi::{CString, c_int, c_void};
use std::io;
use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::time::Duration;
use windows_sys::Win32::Foundation::WAIT_FAILED;
use windows_sys::Win32::System::Threading::WaitForSingleObject;

/// libpcap's maximum, which holds a frame of large send offload.
const SNAPSHOT: c_int = 262_144;
/// The most frames in one call, in either direction.
const BATCH: usize = 64;
const ERROR_BUFFER: usize = 256;
/// `PCAP_TSTAMP_HOST_HIPREC`. The default timestamps drift away from the system time.
const SYSTEM_TIME: c_int = 2;
/// A filter that no frame passes.
const NOTHING: &str = "less 1";

pub(crate) fn open(
    adapter: &Adapter,
    mac: Mac,
    vips: &[Ipv4Addr],
) -> Result<(Capture, Transmitter), DeviceError> {
    /// Packet.dll changes its list of adapters without a lock.
    static OPENING: Mutex<()> = Mutex::new(());
    let library = library::get()?;
    let _opening = lock(&OPENING);
    let device = format!(r"\Device\NPF_{}", adapter.id);
    let open = |filter: &str, buffer| {
        Handle::open(library, &device, filter, buffer).map_err(|error| DeviceError::OpenWithNpcap {
            interface: adapter.name.clone(),
            error,
        })
    };
    let transmitter = Transmitter {
        handle: open(NOTHING, 1 << 20)?,
        queue: Vec::new(),
    };
    let capture = Capture {
        handle: open(&npcap::filter(mac, vips), CAPTURE_BUFFER)?,
        vlan: Vlan::read(&adapter.id),
    };
    Ok((capture, transmitter))
}

struct Handle {
    library: &'static Library,
    pcap: Pcap,
}

// SAFETY: a `pcap_t` may move between threads, and only one uses it at a time.
unsafe impl Send for Handle {}

impl Handle {
    fn open(
        library: &'static Library,
        device: &str,
        filter: &str,
        buffer: usize,
    ) -> io::Result<Handle> {
        let terminated = |text| CString::new(text).map_err(io::Error::other);
        let (device, filter) = (terminated(device)?, terminated(filter)?);
        let mut error = [0; ERROR_BUFFER];
        // SAFETY: the strings are terminated, the error buffer has `PCAP_ERRBUF_SIZE` bytes, and
        // the calls follow the order that pcap(3) prescribes.
        unsafe {
            let pcap = (library.create)(device.as_ptr(), error.as_mut_ptr());
            if pcap.is_null() {
                return Err(io::Error::other(text(error.as_ptr())));
            }
            let handle = Handle { library, pcap };
            handle.check((library.set_snaplen)(pcap, SNAPSHOT))?;
            handle.check((library.set_buffer_size)(pcap, buffer as c_int))?;
            // Without immediate mode, the read event waits for 16 kB of frames.
            handle.check((library.set_immediate_mode)(pcap, 1))?;
            handle.check((library.set_tstamp_type)(pcap, SYSTEM_TIME))?;
            handle.check((library.activate)(pcap))?;
            if (library.setnonblock)(pcap, 1, error.as_mut_ptr()) < 0 {
                return Err(io::Error::other(text(error.as_ptr())));
            }
            let mut program = Program {
                length: 0,
                instructions: std::ptr::null_mut(),
            };
            let program = &raw mut program;
            handle.check((library.compile)(pcap, program, filter.as_ptr(), 1, !0))?;
            let result = (library.setfilter)(pcap, program);
            (library.freecode)(program);
            handle.check(result)?;
            Ok(handle)
        }
    }

    /// Negative results are errors. Positive ones are counts or warnings.
    fn check(&self, result: c_int) -> io::Result<c_int> {
        if result >= 0 {
            return Ok(result);
        }
        let message = format!("error {result}: {}", self.last_error());
        Err(io::Error::other(message))
    }

    fn last_error(&self) -> String {
        // SAFETY: the handle is open, and it owns the terminated text.
        unsafe { text((self.library.geterr)(self.pcap)) }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // SAFETY: the handle is open and is not used again.
        unsafe { (self.library.close)(self.pcap) }
    }
}

/// The VLAN that is set in an adapter's driver. The driver removes its tag from received frames,
/// and Npcap puts it back after the filter has run.
struct Vlan {
    adapter: String,
    id: Option<u16>,
    read_at: Instant,
}

impl Vlan {
    fn read(adapter: &str) -> Vlan {
        Vlan {
            adapter: adapter.to_owned(),
            id: super::read_settings(adapter).and_then(|settings| settings.vlan),
            read_at: ha_os::boot_now(),
        }
    }

    /// A handle can survive a change of the setting, so another ID is a reason to read it again.
    fn is(&mut self, id: u16) -> bool {
        const INTERVAL: Duration = Duration::from_secs(5);
        if self.id != Some(id) && ha_os::boot_now().saturating_since(self.read_at) > INTERVAL {
            *self = Vlan::read(&self.adapter);
        }
        self.id == Some(id)
    }
}

pub(crate) struct Capture {
    handle: Handle,
    vlan: Vlan,
}

type Each<'a> = &'a mut dyn FnMut(Frame<'_>);

impl Capture {
    /// Waits for frames, and passes on those that are ready.
    pub(crate) fn receive(&mut self, each: Each<'_>) -> Result<(), LinkFailure> {
        // A read clears the event even if it leaves frames, so only an empty read permits a wait.
        if self.read(each)? > 0 {
            return Ok(());
        }
        let Handle { library, pcap } = self.handle;
        let timeout_ms = READ_TIMEOUT.as_millis() as u32;
        // SAFETY: the handle is open, and it owns the event.
        if unsafe { WaitForSingleObject((library.getevent)(pcap), timeout_ms) } == WAIT_FAILED {
            let error = io::Error::last_os_error();
            return Err(LinkFailure::Wait(error));
        }
        self.read(each).map(drop)
    }

    /// Returns the number of frames, without waiting.
    fn read(&mut self, each: Each<'_>) -> Result<c_int, LinkFailure> {
        let Handle { library, pcap } = self.handle;
        let mut untag: Each<'_> = &mut |frame| {
            let bytes = &npcap::without_own_tag(frame.bytes, |id| self.vlan.is(id));
            each(Frame { bytes, ..frame });
        };
        let user = (&raw mut untag).cast();
        // SAFETY: the handle is open, and `user` points to an `Each` during the call.
        let result = unsafe { (library.dispatch)(pcap, BATCH as c_int, deliver, user) };
        self.handle.check(result).map_err(LinkFailure::Receive)
    }
}

/// A panic in here ends the process, which is safe: the node then answers nothing.
///
/// # Safety
/// `user` points to an [`Each`], and the other arguments describe a captured frame.
unsafe extern "C" fn deliver(user: *mut c_void, header: *const PacketHeader, data: *const u8) {
    // SAFETY: the caller guarantees it.
    let (each, header, bytes) = unsafe {
        let bytes = std::slice::from_raw_parts(data, (*header).captured as usize);
        (&mut *user.cast::<Each<'_>>(), &*header, bytes)
    };
    if header.captured == header.length {
        // Read as unsigned, the seconds last until 2106.
        let seconds = header.seconds.cast_unsigned().into();
        let microseconds = header.microseconds.cast_unsigned().into();
        each(Frame {
            bytes,
            is_trusted: false,
            age: device::age(ha_os::wall_now().0, seconds, microseconds),
        });
    }
}

/// Whether the administrator has allowed send queues. In the source of Npcap 1.87, the sender can
/// free a queue's state in the kernel before the last completion has signalled it.
static USES_QUEUES: std::sync::LazyLock<bool> = std::sync::LazyLock::new(|| {
    std::env::var_os("HA_NPCAP_SEND_QUEUES").is_some_and(|value| value == "1")
});
/// Fewer frames go singly, because only a single send reports that the adapter refused a frame.
const QUEUED_MIN: usize = 8;

pub(crate) struct Transmitter {
    handle: Handle,
    queue: Vec<u8>,
}

impl Transmitter {
    /// Each call into Npcap blocks until the adapter has sent its frames. Calls `is_allowed` before
    /// each, and stops if it is false.
    pub(crate) fn send(&mut self, batch: &Batch, is_allowed: &dyn Fn() -> bool) -> Sent {
        let (Handle { library, pcap }, mut result) = (&self.handle, Sent::default());
        let is_queued = *USES_QUEUES && batch.count() >= QUEUED_MIN;
        for frames in Vec::from_iter(batch.frames()).chunks(if is_queued { BATCH } else { 1 }) {
            if is_queued {
                npcap::fill_queue(&mut self.queue, frames);
            }
            if !is_allowed() {
                break;
            }
            if let [frame] = frames {
                // SAFETY: the handle is open, and the pointer and the length describe `frame`.
                let sent =
                    unsafe { (library.sendpacket)(*pcap, frame.as_ptr(), frame.len() as c_int) };
                result.record(1, self.handle.check(sent).map(drop));
                continue;
            }
            let length = self.queue.len() as u32;
            let mut queue = SendQueue {
                capacity: length,
                length,
                buffer: self.queue.as_mut_ptr(),
            };
            // SAFETY: the handle is open, and the queue describes a buffer that outlives the call.
            let bytes = unsafe { (library.sendqueue_transmit)(*pcap, &raw mut queue, 0) };
            let sent = npcap::frames_within(frames, bytes as usize);
            result.sent += sent;
            if sent < frames.len() {
                result.failed += frames.len() - sent;
                result.error = Some(io::Error::other(self.handle.last_error()));
            }
        }
        result
    }
}
