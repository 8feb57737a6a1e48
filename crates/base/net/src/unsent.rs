//! Limits the bytes that wait in the kernel's buffer of a TCP connection.

use socket2::SockRef;

/// The limit for HTTP, whose deadlines measure the time between two writes. By default, the kernel
/// accepts megabytes, and then no more until a third of them has left. On a slow link, that looks
/// like a silent peer.
pub const HTTP_UNSENT_BYTES_MAX: u32 = 32 << 10;

/// Makes writes wait while the kernel has `bytes` that it has not sent yet. Bytes in flight do not
/// count, so a fast link stays fast. This has an effect only on Linux.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub fn limit_unsent_bytes<'a>(socket: impl Into<SockRef<'a>>, bytes: u32) {
    // An error is harmless: the connection works without the option.
    #[cfg(target_os = "linux")]
    let _ = socket.into().set_tcp_notsent_lowat(bytes);
}
