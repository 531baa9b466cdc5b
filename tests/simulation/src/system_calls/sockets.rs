//! Replaces libc's socket calls. Only TCP over IPv4 is simulated; other sockets are real.

use std::mem::MaybeUninit;
use std::net::SocketAddrV4;

use libc::{c_int, c_long, c_void, iovec, size_t, sockaddr, sockaddr_in, socklen_t, ssize_t};

use super::{bytes, to_c_result, try_with_kernel};
use crate::kernel::{Errno, Kernel};

/// Runs a call on a simulated socket. `None` if the descriptor is not one.
fn with_simulated_socket(
    descriptor: c_int,
    work: impl FnOnce(&mut Kernel) -> Result<usize, Errno>,
) -> Option<ssize_t> {
    let result = try_with_kernel(|kernel| kernel.is_socket(descriptor).then(|| work(kernel)));
    result.flatten().map(to_c_result)
}

/// Reserves a real descriptor for a simulated socket, so that no file gets the same number.
fn reserve_descriptor() -> c_int {
    let flags = libc::EFD_CLOEXEC | libc::EFD_NONBLOCK;
    real!(SYS_eventfd2, 0 as c_long, flags as c_long) as c_int
}

/// # Safety
/// `address` points to an address of the family that it names.
unsafe fn read_address(address: *const sockaddr) -> Result<SocketAddrV4, Errno> {
    // SAFETY: guaranteed by the caller.
    unsafe {
        if c_int::from((*address).sa_family) != libc::AF_INET {
            return Err(Errno::AFNOSUPPORT);
        }
        let address = &*address.cast::<sockaddr_in>();
        let ip = u32::from_be(address.sin_addr.s_addr).into();
        Ok(SocketAddrV4::new(ip, u16::from_be(address.sin_port)))
    }
}

/// # Safety
/// `to` is null, or has room for an address; then `length` can be written, too.
unsafe fn write_address(address: SocketAddrV4, to: *mut sockaddr, length: *mut socklen_t) {
    if to.is_null() {
        return;
    }
    let raw = sockaddr_in {
        sin_family: libc::AF_INET as u16,
        sin_port: address.port().to_be(),
        sin_addr: libc::in_addr { s_addr: u32::from(*address.ip()).to_be() },
        sin_zero: [0; 8],
    };
    // SAFETY: guaranteed by the caller.
    unsafe {
        to.cast::<sockaddr_in>().write(raw);
        length.write(size_of::<sockaddr_in>() as socklen_t);
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn socket(domain: c_int, kind: c_int, protocol: c_int) -> c_int {
    if domain == libc::AF_INET && try_with_kernel(|_| ()).is_some() {
        let descriptor = reserve_descriptor();
        try_with_kernel(|kernel| kernel.open_socket(descriptor));
        return descriptor;
    }
    real!(SYS_socket, domain, kind, protocol) as c_int
}

#[unsafe(no_mangle)]
unsafe extern "C" fn bind(descriptor: c_int, address: *const sockaddr, length: socklen_t) -> c_int {
    let bound = with_simulated_socket(descriptor, |kernel| {
        // SAFETY: the caller passes an address.
        kernel.bind(descriptor, unsafe { read_address(address)? }).map(|()| 0)
    });
    bound.unwrap_or_else(|| real!(SYS_bind, descriptor, address, length) as ssize_t) as c_int
}

#[unsafe(no_mangle)]
unsafe extern "C" fn listen(descriptor: c_int, backlog: c_int) -> c_int {
    let listening =
        with_simulated_socket(descriptor, |kernel| kernel.listen(descriptor).map(|()| 0));
    listening.unwrap_or_else(|| real!(SYS_listen, descriptor, backlog) as ssize_t) as c_int
}

#[unsafe(no_mangle)]
unsafe extern "C" fn accept4(
    listener: c_int,
    address: *mut sockaddr,
    length: *mut socklen_t,
    flags: c_int,
) -> c_int {
    let accepted = with_simulated_socket(listener, |kernel| {
        let descriptor = reserve_descriptor();
        match kernel.accept(listener, descriptor) {
            Ok(from) => {
                // SAFETY: the caller passes an address buffer, or null.
                unsafe { write_address(from, address, length) };
                Ok(descriptor as usize)
            }
            Err(error) => {
                real!(SYS_close, descriptor);
                Err(error)
            }
        }
    });
    let real = || real!(SYS_accept4, listener, address, length, flags) as ssize_t;
    accepted.unwrap_or_else(real) as c_int
}

#[unsafe(no_mangle)]
unsafe extern "C" fn connect(
    descriptor: c_int,
    address: *const sockaddr,
    length: socklen_t,
) -> c_int {
    let connecting = with_simulated_socket(descriptor, |kernel| {
        // SAFETY: the caller passes an address.
        kernel.connect(descriptor, unsafe { read_address(address)? }).map(|()| 0)
    });
    connecting.unwrap_or_else(|| real!(SYS_connect, descriptor, address, length) as ssize_t)
        as c_int
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getsockname(
    descriptor: c_int,
    to: *mut sockaddr,
    length: *mut socklen_t,
) -> c_int {
    let named = with_simulated_socket(descriptor, |kernel| {
        let (local, _) = kernel.local_and_peer_addresses(descriptor)?;
        // SAFETY: the caller passes an address buffer.
        unsafe { write_address(local, to, length) };
        Ok(0)
    });
    named.unwrap_or_else(|| real!(SYS_getsockname, descriptor, to, length) as ssize_t) as c_int
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getpeername(
    descriptor: c_int,
    to: *mut sockaddr,
    length: *mut socklen_t,
) -> c_int {
    let named = with_simulated_socket(descriptor, |kernel| {
        let (_, remote) = kernel.local_and_peer_addresses(descriptor)?;
        // SAFETY: the caller passes an address buffer.
        unsafe { write_address(remote, to, length) };
        Ok(0)
    });
    named.unwrap_or_else(|| real!(SYS_getpeername, descriptor, to, length) as ssize_t) as c_int
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getsockopt(
    descriptor: c_int,
    level: c_int,
    name: c_int,
    to: *mut c_void,
    length: *mut socklen_t,
) -> c_int {
    let told = with_simulated_socket(descriptor, |kernel| {
        let value = match (level, name) {
            (libc::SOL_SOCKET, libc::SO_ERROR) => {
                kernel.take_error(descriptor)?.map_or(0, Errno::raw_os_error)
            }
            (libc::SOL_SOCKET, libc::SO_TYPE) => libc::SOCK_STREAM,
            (libc::SOL_SOCKET, libc::SO_DOMAIN) => libc::AF_INET,
            _ => 0,
        };
        // SAFETY: these options are integers, and the caller passes a buffer for one.
        unsafe { to.cast::<c_int>().write(value) };
        Ok(0)
    });
    let real = || real!(SYS_getsockopt, descriptor, level, name, to, length) as ssize_t;
    told.unwrap_or_else(real) as c_int
}

/// Simulated sockets accept and ignore all options.
#[unsafe(no_mangle)]
unsafe extern "C" fn setsockopt(
    descriptor: c_int,
    level: c_int,
    name: c_int,
    from: *const c_void,
    length: socklen_t,
) -> c_int {
    let real = || real!(SYS_setsockopt, descriptor, level, name, from, length) as ssize_t;
    with_simulated_socket(descriptor, |_| Ok(0)).unwrap_or_else(real) as c_int
}

#[unsafe(no_mangle)]
unsafe extern "C" fn shutdown(descriptor: c_int, how: c_int) -> c_int {
    let ended = with_simulated_socket(descriptor, |kernel| match how {
        libc::SHUT_RD => Ok(0),
        _ => kernel.shut_down(descriptor).map(|()| 0),
    });
    ended.unwrap_or_else(|| real!(SYS_shutdown, descriptor, how) as ssize_t) as c_int
}

#[unsafe(no_mangle)]
unsafe extern "C" fn send(
    descriptor: c_int,
    from: *const c_void,
    length: size_t,
    flags: c_int,
) -> ssize_t {
    // SAFETY: the caller passes `length` bytes.
    let sent = with_simulated_socket(descriptor, |kernel| {
        kernel.send(descriptor, unsafe { bytes(from, length) })
    });
    sent.unwrap_or_else(|| {
        let (address, none) = (std::ptr::null::<c_void>(), 0 as c_long);
        real!(SYS_sendto, descriptor, from, length, flags, address, none) as ssize_t
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn recv(
    descriptor: c_int,
    to: *mut c_void,
    length: size_t,
    flags: c_int,
) -> ssize_t {
    let received = with_simulated_socket(descriptor, |kernel| {
        let to = to.cast::<MaybeUninit<u8>>();
        // SAFETY: the caller passes a buffer of `length` bytes.
        kernel.receive(descriptor, unsafe { std::slice::from_raw_parts_mut(to, length) })
    });
    received.unwrap_or_else(|| {
        let none = std::ptr::null::<c_void>();
        real!(SYS_recvfrom, descriptor, to, length, flags, none, none) as ssize_t
    })
}

/// Replaces libc's `writev`. It is simulated only for sockets, because the servers never use it on
/// files.
#[unsafe(no_mangle)]
unsafe extern "C" fn writev(descriptor: c_int, from: *const iovec, count: c_int) -> ssize_t {
    let sent = with_simulated_socket(descriptor, |kernel| {
        // SAFETY: the caller passes `count` slices.
        let slices = unsafe { std::slice::from_raw_parts(from, count as usize) };
        // SAFETY: each slice points to `iov_len` readable bytes.
        let slices = slices.iter().map(|it| unsafe { bytes(it.iov_base, it.iov_len) });
        kernel.send(descriptor, &slices.collect::<Vec<_>>().concat())
    });
    sent.unwrap_or_else(|| real!(SYS_writev, descriptor, from, count) as ssize_t)
}

/// Closes any descriptor, including the real placeholder of a simulated socket.
#[unsafe(no_mangle)]
unsafe extern "C" fn close(descriptor: c_int) -> c_int {
    try_with_kernel(|kernel| kernel.close(descriptor));
    real!(SYS_close, descriptor) as c_int
}
