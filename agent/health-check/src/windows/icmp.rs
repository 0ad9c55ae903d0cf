//! The `icmp` check, through the IP Helper API, which needs no privilege.

use super::threads;
use crate::shortage::failure;
use ha_core::model::check::{CheckResult, CheckStatus};
use socket2::SockAddr;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::ptr::{null, null_mut};
use std::time::Duration;
use tokio::sync::Semaphore;
use windows_sys::Win32::Foundation::{
    ERROR_HOST_UNREACHABLE, ERROR_NETWORK_UNREACHABLE, HANDLE, INVALID_HANDLE_VALUE,
};
use windows_sys::Win32::NetworkManagement::IpHelper::{
    ICMP_ECHO_REPLY, ICMPV6_ECHO_REPLY_LH, IP_DEST_HOST_UNREACHABLE, IP_DEST_NET_UNREACHABLE,
    IP_DEST_UNREACHABLE, IP_GENERAL_FAILURE, IP_NO_RESOURCES, IP_REQ_TIMED_OUT, IP_STATUS_BASE,
    IP_SUCCESS, IP_TTL_EXPIRED_TRANSIT, Icmp6CreateFile, Icmp6SendEcho2, IcmpCloseHandle,
    IcmpCreateFile, IcmpSendEcho2,
};

const PAYLOAD: &[u8] = b"ha-agent";
/// Each outstanding request occupies a thread.
static REQUESTS: Semaphore = Semaphore::const_new(512);

/// Room for a reply of either family, its payload, an ICMP error and an I/O status block.
type ReplyBuffer = [u64; 32];

pub(crate) async fn probe(to: IpAddr, within: Duration) -> CheckResult {
    let timeout = u32::try_from(within.as_millis()).unwrap_or(u32::MAX).max(1);
    let echo = threads::run("ha-ping", &REQUESTS, move || echo(to, timeout));
    match tokio::time::timeout(within, echo).await {
        Ok(Ok(Ok(status))) => evaluate(status),
        Ok(Ok(Err(e)) | Err(e)) => failure(CheckStatus::SockErr, &e),
        Err(_) => CheckResult::timed_out(),
    }
}

/// `status` is an IP status or a system error code. Their ranges do not overlap.
fn evaluate(status: u32) -> CheckResult {
    let refused = |text: &str| CheckResult::refused().with_text(text);
    match status {
        IP_SUCCESS => CheckResult::connected(),
        IP_REQ_TIMED_OUT => CheckResult::timed_out(),
        IP_DEST_NET_UNREACHABLE | ERROR_NETWORK_UNREACHABLE => refused("network unreachable"),
        IP_DEST_HOST_UNREACHABLE | IP_DEST_UNREACHABLE | ERROR_HOST_UNREACHABLE => {
            refused("host unreachable")
        }
        IP_TTL_EXPIRED_TRANSIT => refused("TTL expired in transit"),
        IP_NO_RESOURCES => CheckResult::of(CheckStatus::NoSocket).with_text("no IP resources"),
        IP_STATUS_BASE..=IP_GENERAL_FAILURE => refused(&format!("ping failed: IP status {status}")),
        _ => {
            let error = io::Error::from_raw_os_error(status as i32);
            failure(CheckStatus::SockErr, &error)
        }
    }
}

struct IcmpHandle(HANDLE);

impl Drop for IcmpHandle {
    fn drop(&mut self) {
        // SAFETY: the handle is open, and no request is outstanding.
        unsafe { IcmpCloseHandle(self.0) };
    }
}

/// Sends one request and waits up to `timeout` milliseconds. Returns the status.
fn echo(to: IpAddr, timeout: u32) -> io::Result<u32> {
    // SAFETY: neither call has a precondition.
    let handle = unsafe {
        match to {
            IpAddr::V4(_) => IcmpCreateFile(),
            IpAddr::V6(_) => Icmp6CreateFile(),
        }
    };
    if handle == INVALID_HANDLE_VALUE {
        return Err(io::Error::last_os_error());
    }
    let handle = IcmpHandle(handle);
    let source = SockAddr::from(SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)));
    let destination = SockAddr::from(SocketAddr::new(to, 0));
    let mut reply = ReplyBuffer::default();
    // SAFETY: the payload and the reply buffer have their stated sizes, and both socket addresses
    // are IPv6 where they are used. Without an event or a callback, the call is synchronous.
    let replies = unsafe {
        match to {
            IpAddr::V4(to) => IcmpSendEcho2(
                handle.0,
                null_mut(),
                None,
                null(),
                u32::from_ne_bytes(to.octets()),
                PAYLOAD.as_ptr().cast(),
                PAYLOAD.len() as u16,
                null(),
                reply.as_mut_ptr().cast(),
                size_of::<ReplyBuffer>() as u32,
                timeout,
            ),
            IpAddr::V6(_) => Icmp6SendEcho2(
                handle.0,
                null_mut(),
                None,
                null(),
                source.as_ptr().cast(),
                destination.as_ptr().cast(),
                PAYLOAD.as_ptr().cast(),
                PAYLOAD.len() as u16,
                null(),
                reply.as_mut_ptr().cast(),
                size_of::<ReplyBuffer>() as u32,
                timeout,
            ),
        }
    };
    if replies == 0 {
        let code = io::Error::last_os_error().raw_os_error();
        let failure = code.filter(|code| *code != 0);
        return Ok(failure.map_or(IP_GENERAL_FAILURE, |code| code as u32));
    }
    // An ICMP error from a router also counts as a reply, so only the status shows success.
    // SAFETY: the buffer is initialised, and is larger than and aligned for either structure.
    Ok(unsafe {
        match to {
            IpAddr::V4(_) => (*reply.as_ptr().cast::<ICMP_ECHO_REPLY>()).Status,
            IpAddr::V6(_) => (*reply.as_ptr().cast::<ICMPV6_ECHO_REPLY_LH>()).Status,
        }
    })
}
