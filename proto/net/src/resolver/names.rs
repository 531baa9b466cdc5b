//! The lookup in flight and the last known addresses of each host name.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use util::locks;

/// How long to wait for a DNS lookup before falling back to the host's last known addresses.
const SLOW_LOOKUP: Duration = Duration::from_millis(20);
/// The maximum number of cached host names, which also bounds the number of lookup threads.
const NAMES_MAX: usize = 1024;

type Addresses = Vec<SocketAddr>;
type Lookup = dyn Fn(&str) -> io::Result<Addresses> + Send + Sync;

pub(crate) struct DnsCache {
    lookup: Arc<Lookup>,
    names: Mutex<BTreeMap<String, watch::Sender<HostEntry>>>,
}

#[derive(Default)]
struct HostEntry {
    /// The result of the last successful lookup.
    addresses: Addresses,
    /// Set if the last lookup failed.
    error: Option<io::Error>,
    /// When the lookup in flight started.
    in_flight: Option<Instant>,
    /// The number of connection attempts so far, by port. It selects which address is tried first.
    attempts: BTreeMap<u16, usize>,
}

impl DnsCache {
    pub(crate) fn new(
        lookup: impl Fn(&str) -> io::Result<Addresses> + Send + Sync + 'static,
    ) -> Self {
        Self { lookup: Arc::new(lookup), names: Mutex::default() }
    }

    /// Resolves a host, and rotates its addresses so that each connection attempt starts with a
    /// different one. IPv4 and IPv6 addresses rotate separately, with the preferred version first,
    /// because both usually lead to the same servers.
    pub(crate) async fn resolve_rotated(&self, host: &str, port: u16) -> io::Result<Addresses> {
        let mut addresses = self.resolve(host).await?;
        let mut attempt = 0;
        if let Some(name) = self.lock().get(host) {
            name.send_if_modified(|name| {
                let attempts = name.attempts.entry(port).or_default();
                attempt = std::mem::replace(attempts, attempts.wrapping_add(1));
                false
            });
        }
        // Sort the addresses before rotating them, because round-robin DNS could otherwise cancel
        // out this rotation and put the same address first every time.
        let prefers_ipv4 = addresses.first().is_some_and(SocketAddr::is_ipv4);
        addresses.sort_by_key(|it| (it.is_ipv4() != prefers_ipv4, *it));
        addresses.dedup();
        for version in addresses.chunk_by_mut(|a, b| a.is_ipv4() == b.is_ipv4()) {
            version.rotate_left(attempt % version.len());
        }
        Ok(addresses)
    }

    async fn resolve(&self, host: &str) -> io::Result<Addresses> {
        let (mut name, started) = self.start_lookup(host)?;
        let finished = timeout_at(started + SLOW_LOOKUP, name.changed()).await.is_ok();
        if !finished && name.borrow().addresses.is_empty() {
            name.changed().await.ok();
        }
        let name = name.borrow();
        if name.addresses.is_empty() {
            Err(name.lookup_error(host))
        } else {
            Ok(name.addresses.clone())
        }
    }

    pub(crate) async fn resolve_fresh(&self, host: &str) -> io::Result<Addresses> {
        let (mut name, _) = self.start_lookup(host)?;
        name.changed().await.ok();
        let name = name.borrow();
        let failed = name.error.is_some() || name.addresses.is_empty();
        if failed { Err(name.lookup_error(host)) } else { Ok(name.addresses.clone()) }
    }

    pub(crate) fn prefetch(&self, host: &str) {
        let is_known = self.lock().get(host).is_some_and(|it| !it.borrow().addresses.is_empty());
        if !is_known {
            // Ignore a failure to start the lookup, because a later connection to this host reports
            // it.
            self.start_lookup(host).ok();
        }
    }

    pub(crate) fn evict_addresses(&self, host: &str) {
        if let Some(name) = self.lock().get(host) {
            name.send_if_modified(|name| {
                name.addresses.clear();
                false
            });
        }
    }

    /// Starts a lookup unless one is in flight. Returns a receiver that is notified when it
    /// finishes, and its start time.
    fn start_lookup(&self, host: &str) -> io::Result<(watch::Receiver<HostEntry>, Instant)> {
        let mut names = self.lock();
        if names.len() >= NAMES_MAX && !names.contains_key(host) {
            let evicted = names.extract_if(.., |_, it| it.borrow().in_flight.is_none()).next();
            evicted.ok_or_else(|| io::Error::other("too many DNS lookups are in flight"))?;
        }
        let name = names.entry(host.to_owned()).or_default();
        let mut receiver = name.subscribe();
        let in_flight = receiver.borrow_and_update().in_flight;
        if let Some(started) = in_flight {
            return Ok((receiver, started));
        }
        let started = Instant::now();
        name.send_if_modified(|name| {
            name.in_flight = Some(started);
            false
        });
        let (lookup, host, sender) = (self.lookup.clone(), host.to_owned(), name.clone());
        let spawned = std::thread::Builder::new().name("dns".into()).spawn(move || {
            let result = lookup(&host);
            sender.send_modify(|name| name.finish_lookup(result));
        });
        if let Err(error) = spawned {
            name.send_modify(|name| name.finish_lookup(Err(error)));
        }
        Ok((receiver, started))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, watch::Sender<HostEntry>>> {
        locks::strict::lock(&self.names)
    }
}

impl HostEntry {
    fn finish_lookup(&mut self, result: io::Result<Addresses>) {
        self.in_flight = None;
        match result {
            Ok(addresses) => (self.addresses, self.error) = (addresses, None),
            Err(error) => self.error = Some(error),
        }
    }

    fn lookup_error(&self, host: &str) -> io::Error {
        let reason = self.error.as_ref().map_or("no address".into(), ToString::to_string);
        io::Error::other(format!("cannot resolve {host}: {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::time::timeout;

    use super::*;

    fn address(last: u8) -> Addresses {
        vec![([127, 0, 0, last], 0).into()]
    }

    /// Each lookup of the name `slow` blocks until the test sends its result.
    fn cache_with_slow_lookup() -> (DnsCache, mpsc::Sender<io::Result<Addresses>>) {
        let (sender, results) = mpsc::channel();
        let results = Mutex::new(results);
        let names = DnsCache::new(move |host| match host {
            "slow" => results.lock().unwrap().recv().map_err(io::Error::other)?,
            _ => Ok(address(1)),
        });
        (names, sender)
    }

    #[tokio::test]
    async fn a_slow_name_uses_one_thread_and_delays_no_other_name() {
        let (names, _results) = cache_with_slow_lookup();
        for _ in 0..20 {
            assert!(timeout(Duration::ZERO, names.resolve("slow")).await.is_err());
        }
        assert_eq!(Arc::strong_count(&names.lookup), 2, "the table and one thread");
        assert_eq!(names.resolve("fast").await.unwrap(), address(1));
    }

    #[tokio::test]
    async fn known_addresses_are_used_until_they_are_replaced_or_discarded() {
        let (names, results) = cache_with_slow_lookup();
        results.send(Ok(address(2))).unwrap();
        assert_eq!(names.resolve("slow").await.unwrap(), address(2));
        assert_eq!(names.resolve("slow").await.unwrap(), address(2), "while DNS hangs");

        // Let a background lookup finish, then make all later lookups fail. The resolver must keep
        // returning the last successful result.
        let (mut pending, _) = names.start_lookup("slow").unwrap();
        results.send(Ok(address(3))).unwrap();
        pending.changed().await.unwrap();
        drop(results);
        assert_eq!(names.resolve("slow").await.unwrap(), address(3), "while DNS fails");
        assert!(names.resolve_fresh("slow").await.is_err());

        names.evict_addresses("slow");
        assert!(names.resolve("slow").await.is_err());
    }

    #[tokio::test]
    async fn the_cache_size_is_bounded() {
        let (names, _results) = cache_with_slow_lookup();
        names.lock().extend((0..NAMES_MAX).map(|it| (it.to_string(), watch::Sender::default())));
        names.resolve("another").await.unwrap();
        assert_eq!(names.lock().len(), NAMES_MAX);
    }

    #[tokio::test]
    async fn each_attempt_starts_at_the_next_address() {
        let ipv6 = || vec!["[::1]:0".parse().unwrap()];
        let names =
            DnsCache::new(move |_| Ok([address(1), ipv6(), address(2), address(3)].concat()));
        for order in [[1, 2, 3], [2, 3, 1], [3, 1, 2], [1, 2, 3]] {
            let expected = [order.map(address).concat(), ipv6()].concat();
            for port in [2181, 9093] {
                assert_eq!(names.resolve_rotated("all", port).await.unwrap(), expected);
            }
        }
    }
}
