//! The Npcap handles of one adapter. A handle is not thread-safe, so each direction has its own.
//!
//! Npcap also captures the frames that this machine sends, and passes injected frames for this
//! machine's MAC address to Windows. Clients on the VIP owner rely on both.

use super::library::{self, Library, PacketHeader, Pcap, Program, text};
use crate::adapter::Adapter;
use crate::device::{self, Batch, CAPTURE_BUFFER, READ_TIMEOUT, Sent};
use crate::engine::Frame;
use crate::npcap;
use ha_segment::frames::Mac;
use std::ffi::{CString, c_int, c_void};
use std::net::Ipv4Addr;

/// libpcap's maximum, which holds a frame of large send offload.
const SNAPSHOT: c_int = 262_144;
const BATCH: c_int = 64;
const ERROR_BUFFER: usize = 256;
/// `PCAP_TSTAMP_HOST_HIPREC`. The default timestamps drift away from the system time.
const SYSTEM_TIME: c_int = 2;
/// A filter that no frame passes.
const NOTHING: &str = "less 1";

pub(crate) fn open(
    adapter: &Adapter,
    mac: Mac,
    vips: &[Ipv4Addr],
) -> Result<(Capture, Transmitter), String> {
    let library = library::get()?;
    let device = format!(r"\Device\NPF_{}", adapter.id);
    let open = |filter: &str, buffer| {
        Handle::open(library, &device, filter, buffer).map_err(|error| {
            format!("cannot open interface {} with Npcap ({error}): run the agent as a service or as an administrator, and check that `sc query npcap` shows RUNNING", adapter.name)
        })
    };
    let transmitter = Transmitter(open(NOTHING, 1 << 20)?);
    let capture = Capture(open(&npcap::filter(mac, vips), CAPTURE_BUFFER)?);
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
    ) -> Result<Handle, String> {
        let terminated = |text| CString::new(text).map_err(|error| error.to_string());
        let (device, filter) = (terminated(device)?, terminated(filter)?);
        let mut error = [0; ERROR_BUFFER];
        // SAFETY: the strings are terminated, the error buffer has `PCAP_ERRBUF_SIZE` bytes, and
        // the calls follow the order that pcap(3) prescribes.
        unsafe {
            let pcap = (library.create)(device.as_ptr(), error.as_mut_ptr());
            if pcap.is_null() {
                return Err(text(error.as_ptr()));
            }
            let handle = Handle { library, pcap };
            handle.check((library.set_snaplen)(pcap, SNAPSHOT))?;
            handle.check((library.set_buffer_size)(pcap, buffer as c_int))?;
            // Without immediate mode, frames wait for the timeout.
            let mut timeout_ms = 1;
            if let Some(set_immediate_mode) = library.set_immediate_mode {
                handle.check(set_immediate_mode(pcap, 1))?;
                timeout_ms = READ_TIMEOUT.as_millis() as c_int;
            }
            handle.check((library.set_timeout)(pcap, timeout_ms))?;
            if let Some(set_tstamp_type) = library.set_tstamp_type {
                handle.check(set_tstamp_type(pcap, SYSTEM_TIME))?;
            }
            handle.check((library.activate)(pcap))?;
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
    fn check(&self, result: c_int) -> Result<c_int, String> {
        if result >= 0 {
            return Ok(result);
        }
        // SAFETY: the handle is open, and it owns the terminated text.
        let message = unsafe { text((self.library.geterr)(self.pcap)) };
        Err(format!("error {result}: {message}"))
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // SAFETY: the handle is open and is not used again.
        unsafe { (self.library.close)(self.pcap) }
    }
}

pub(crate) struct Capture(Handle);

type Each<'a> = &'a mut dyn FnMut(Frame<'_>);

impl Capture {
    /// Waits for frames, and passes on those that are ready.
    pub(crate) fn receive(&mut self, mut each: Each<'_>) -> Result<(), String> {
        let Handle { library, pcap } = self.0;
        let user = (&raw mut each).cast();
        // SAFETY: the handle is open, and `user` points to an `Each` during the calls.
        let result = unsafe {
            if let Some(dispatch) = library.dispatch {
                dispatch(pcap, BATCH, deliver, user)
            } else {
                let (mut header, mut data) = (std::ptr::null(), std::ptr::null());
                let result = (library.next_ex)(pcap, &raw mut header, &raw mut data);
                if result == 1 {
                    deliver(user, header, data);
                }
                result
            }
        };
        self.0.check(result).map(drop)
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

pub(crate) struct Transmitter(Handle);

impl Transmitter {
    /// Blocks until the adapter has taken each frame. Calls `is_allowed` before each, and stops if
    /// it is false.
    pub(crate) fn send(&mut self, batch: &Batch, is_allowed: &dyn Fn() -> bool) -> Sent {
        let (Handle { library, pcap }, mut result) = (&self.0, Sent::default());
        for frame in batch.frames().take_while(|_| is_allowed()) {
            // SAFETY: the handle is open, and the pointer and the length describe `frame`.
            let sent = unsafe { (library.sendpacket)(*pcap, frame.as_ptr(), frame.len() as c_int) };
            result.record(self.0.check(sent).map(|_| 1));
        }
        result
    }
}
