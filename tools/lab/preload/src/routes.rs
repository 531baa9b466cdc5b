//! Redirects a server's outgoing connections to the lab's fault injection proxies, for servers that
//! cannot be configured to use a proxy.
//!
//! Each line of the file `NETWORK_ROUTES_FILE` has a loopback port, a space, and the port of its
//! proxy.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

use libc::{c_int, sockaddr, sockaddr_in, sockaddr_in6, socklen_t};

static ROUTES: LazyLock<BTreeMap<u16, u16>> = LazyLock::new(|| {
    let text =
        std::env::var_os("NETWORK_ROUTES_FILE").and_then(|it| std::fs::read_to_string(it).ok());
    let parse = |line: &str| {
        let (port, proxy) = line.split_once(' ')?;
        port.parse().ok().zip(proxy.parse().ok())
    };
    text.unwrap_or_default().lines().filter_map(parse).collect()
});

/// Maps a loopback port to its proxy's port, if it has one. Both are in network byte order.
fn proxy_port(port: u16, is_loopback: bool) -> u16 {
    ROUTES.get(&u16::from_be(port)).filter(|_| is_loopback).map_or(port, |it| it.to_be())
}

#[unsafe(no_mangle)]
unsafe extern "C" fn connect(socket: c_int, address: *const sockaddr, length: socklen_t) -> c_int {
    // SAFETY: the caller guarantees that `address` points to `length` readable bytes. The code
    // reads only the address family field, or a struct of exactly `length` bytes.
    unsafe {
        let call = |address: *const sockaddr| {
            libc::syscall(libc::SYS_connect, socket, address, length) as c_int
        };
        let is = |family, size| {
            length as usize == size
                && !address.is_null()
                && c_int::from((*address).sa_family) == family
        };
        if is(libc::AF_INET, size_of::<sockaddr_in>()) {
            let mut copy = address.cast::<sockaddr_in>().read_unaligned();
            copy.sin_port = proxy_port(
                copy.sin_port,
                Ipv4Addr::from(u32::from_be(copy.sin_addr.s_addr)).is_loopback(),
            );
            call((&raw const copy).cast())
        } else if is(libc::AF_INET6, size_of::<sockaddr_in6>()) {
            // Redirect IPv6 sockets too, because Java reaches IPv4 addresses through them.
            let mut copy = address.cast::<sockaddr_in6>().read_unaligned();
            copy.sin6_port = proxy_port(
                copy.sin6_port,
                Ipv6Addr::from(copy.sin6_addr.s6_addr).to_canonical().is_loopback(),
            );
            call((&raw const copy).cast())
        } else {
            call(address)
        }
    }
}
