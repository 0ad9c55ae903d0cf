//! Loads Npcap's wpcap.dll at run time.

use crate::error::DriverError;
use crate::npcap;
use ha_core::base::sync::lock;
use ha_os::windows::{system_dir, wide};
use std::ffi::{CStr, c_char, c_int, c_long, c_uint, c_void};
use std::io;
use std::sync::Mutex;
use windows_sys::Win32::Foundation::{FreeLibrary, HANDLE, HMODULE};
use windows_sys::Win32::System::LibraryLoader::{
    GetModuleHandleW, GetProcAddress, LOAD_LIBRARY_SEARCH_DLL_LOAD_DIR,
    LOAD_LIBRARY_SEARCH_SYSTEM32, LoadLibraryExW,
};

/// A `pcap_t`.
pub(super) type Pcap = *mut c_void;
pub(super) type Setter = unsafe extern "C" fn(Pcap, c_int) -> c_int;
pub(super) type Callback = unsafe extern "C" fn(*mut c_void, *const PacketHeader, *const u8);

/// A `pcap_pkthdr`.
#[repr(C)]
pub(super) struct PacketHeader {
    pub(super) seconds: c_long,
    pub(super) microseconds: c_long,
    pub(super) captured: u32,
    pub(super) length: u32,
}

/// A `bpf_program`.
#[repr(C)]
pub(super) struct Program {
    pub(super) length: c_uint,
    pub(super) instructions: *mut c_void,
}

/// A `pcap_send_queue`.
#[repr(C)]
pub(super) struct SendQueue {
    pub(super) capacity: c_uint,
    pub(super) length: c_uint,
    pub(super) buffer: *mut u8,
}

/// The functions of the library, named without their prefix `pcap_`.
pub(super) struct Library {
    pub(super) version: String,
    pub(super) create: unsafe extern "C" fn(*const c_char, *mut c_char) -> Pcap,
    pub(super) set_snaplen: Setter,
    pub(super) set_buffer_size: Setter,
    pub(super) set_immediate_mode: Setter,
    pub(super) set_tstamp_type: Setter,
    pub(super) activate: unsafe extern "C" fn(Pcap) -> c_int,
    pub(super) compile:
        unsafe extern "C" fn(Pcap, *mut Program, *const c_char, c_int, u32) -> c_int,
    pub(super) setfilter: unsafe extern "C" fn(Pcap, *mut Program) -> c_int,
    pub(super) freecode: unsafe extern "C" fn(*mut Program),
    pub(super) setnonblock: unsafe extern "C" fn(Pcap, c_int, *mut c_char) -> c_int,
    pub(super) getevent: unsafe extern "C" fn(Pcap) -> HANDLE,
    pub(super) dispatch: unsafe extern "C" fn(Pcap, c_int, Callback, *mut c_void) -> c_int,
    pub(super) sendqueue_transmit: unsafe extern "C" fn(Pcap, *mut SendQueue, c_int) -> c_uint,
    pub(super) sendpacket: unsafe extern "C" fn(Pcap, *const u8, c_int) -> c_int,
    pub(super) geterr: unsafe extern "C" fn(Pcap) -> *const c_char,
    pub(super) close: unsafe extern "C" fn(Pcap),
}

/// Returns the library, or what to install. A failure is not cached.
pub(super) fn get() -> Result<&'static Library, DriverError> {
    static LOADED: Mutex<Option<&'static Library>> = Mutex::new(None);
    let mut loaded = lock(&LOADED);
    match *loaded {
        Some(library) => Ok(library),
        None => Ok(loaded.insert(Box::leak(Box::new(load()?)))),
    }
}

fn load() -> Result<Library, DriverError> {
    let path = system_dir().join("Npcap").join("wpcap.dll");
    if !path.exists() {
        return Err(DriverError::NotInstalled { path });
    }
    // These flags keep the current directory and PATH out of the search for Packet.dll.
    let flags = LOAD_LIBRARY_SEARCH_DLL_LOAD_DIR | LOAD_LIBRARY_SEARCH_SYSTEM32;
    // SAFETY: the name is terminated, and only administrators can write to that directory.
    let module = unsafe { LoadLibraryExW(wide(&path).as_ptr(), std::ptr::null_mut(), flags) };
    if module.is_null() {
        let code = io::Error::last_os_error().raw_os_error().unwrap_or(0);
        return Err(DriverError::Load { path, code });
    }
    // The installer cannot replace a library that stays loaded.
    // SAFETY: after an error, nothing refers to the module.
    resolve(module).inspect_err(|_| _ = unsafe { FreeLibrary(module) })
}

fn resolve(module: HMODULE) -> Result<Library, DriverError> {
    macro_rules! required {
        ($name:literal) => {
            symbol(module, $name).ok_or_else(|| DriverError::MissingFunction {
                name: $name.to_string_lossy().into_owned(),
            })?
        };
    }
    // SAFETY: each type is that of the function's declaration in pcap.h.
    unsafe {
        let lib_version: unsafe extern "C" fn() -> *const c_char = required!(c"pcap_lib_version");
        let version = text(lib_version());
        npcap::check_version(&version)?;
        Ok(Library {
            version,
            create: required!(c"pcap_create"),
            set_snaplen: required!(c"pcap_set_snaplen"),
            set_buffer_size: required!(c"pcap_set_buffer_size"),
            set_immediate_mode: required!(c"pcap_set_immediate_mode"),
            set_tstamp_type: required!(c"pcap_set_tstamp_type"),
            activate: required!(c"pcap_activate"),
            compile: required!(c"pcap_compile"),
            setfilter: required!(c"pcap_setfilter"),
            freecode: required!(c"pcap_freecode"),
            setnonblock: required!(c"pcap_setnonblock"),
            getevent: required!(c"pcap_getevent"),
            dispatch: required!(c"pcap_dispatch"),
            sendqueue_transmit: required!(c"pcap_sendqueue_transmit"),
            sendpacket: required!(c"pcap_sendpacket"),
            geterr: required!(c"pcap_geterr"),
            close: required!(c"pcap_close"),
        })
    }
}

pub(super) fn is_wine() -> bool {
    // SAFETY: ntdll.dll is always loaded, and the function is not called.
    unsafe {
        let ntdll = GetModuleHandleW(wide("ntdll.dll").as_ptr());
        symbol::<unsafe extern "C" fn()>(ntdll, c"wine_get_version").is_some()
    }
}

/// # Safety
/// `module` is loaded, and `F` is the type of a pointer to the named function.
unsafe fn symbol<F: Copy>(module: HMODULE, name: &CStr) -> Option<F> {
    // SAFETY: the caller guarantees it.
    unsafe {
        let function = GetProcAddress(module, name.as_ptr().cast())?;
        Some(std::mem::transmute_copy(&function))
    }
}

/// # Safety
/// `pointer` is null or points to a terminated string.
pub(super) unsafe fn text(pointer: *const c_char) -> String {
    if pointer.is_null() {
        return String::new();
    }
    // SAFETY: the caller guarantees it.
    unsafe { CStr::from_ptr(pointer) }.to_string_lossy().into()
}
