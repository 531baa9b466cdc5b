//! Reloads key stores, trust stores, keytabs and the cluster secret when their files change, and reports on them.
//!
//! The files are polled and compared by content, which also works for swapped symbolic links and network
//! file systems. The same thread looks for changes that need a restart.
//!
//! Under systemd, each round ends by writing the file `reloads` in the unit's `RuntimeDirectory`: the Unix time in
//! milliseconds at which the round began, and then one line for each rejected file. `janus deploy apply` waits for it.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, Once, Weak};
use std::thread;
use std::time::Duration;

use conditions::{ConditionList, kinds};
use grpc::auth::Secret;
use gssapi::Keytab;
use telemetry::{Kind, MetricsPage};
use tls::{CertificateStores, HandshakeCheck};
use util::{atomic_file, clock, locks};

use crate::expiry::ExpiringCertificates;
use crate::listener::ListenerSecurity;
use crate::pending_restart::StartupFiles;

/// How often a server that does not reload credentials looks for a pending restart.
const INTERVAL_WITHOUT_RELOADING: Duration = Duration::from_secs(5);

/// Reloads credentials when their files change. Its polling thread starts when the first one is
/// registered, and stops when this is dropped.
#[derive(Clone)]
pub struct CredentialReloader(Arc<Shared>);

struct Shared {
    interval: Duration,
    thread: Once,
    entries: Mutex<BTreeMap<String, WatchedCredential>>,
    /// Only the polling thread reads them, so that a slow disk blocks no other.
    startup_files: Mutex<Option<StartupFiles>>,
    changes_awaiting_restart: Mutex<Vec<String>>,
}

struct WatchedCredential {
    credential: Credential,
    reloads: u64,
    /// The error of the last reload, if it failed. The previous credentials then stay in use.
    problem: Option<String>,
}

#[derive(Clone)]
enum Credential {
    Stores(CertificateStores, Option<HandshakeCheck>),
    Secret(Secret, PathBuf),
    Keytab(Arc<Keytab>),
}

impl Default for CredentialReloader {
    fn default() -> Self {
        Self::new(Duration::ZERO)
    }
}

impl CredentialReloader {
    /// Creates a reloader that polls at `interval`. Zero disables reloading.
    pub(crate) fn new(interval: Duration) -> Self {
        Self(Arc::new(Shared {
            interval,
            thread: Once::new(),
            entries: Mutex::default(),
            startup_files: Mutex::default(),
            changes_awaiting_restart: Mutex::default(),
        }))
    }

    /// Watches a key store and trust store for changes, replacing any registered under `name`.
    /// `trial` is an extra validation of the stores, for those that servers use to connect to each
    /// other.
    pub fn watch(&self, name: &str, stores: &CertificateStores, trial: Option<HandshakeCheck>) {
        // An expired certificate is logged as a condition.
        let has_expired = stores.chain().first().is_some_and(|it| it.not_after < now_seconds());
        if !has_expired && let Some(warning) = certificate_problem(stores, trial) {
            tracing::warn!("{name}: {warning}");
        }
        self.register_and_start_polling(name, Credential::Stores(stores.clone(), trial));
    }

    pub fn unwatch(&self, name: &str) {
        self.0.lock_entries().remove(name);
    }

    /// Watches the keytab of a listener, or stops if it no longer has one.
    pub fn watch_keytab(&self, listener: &str, security: Option<&ListenerSecurity>) {
        let name = format!("{listener}-keytab");
        match security.iter().flat_map(|it| &it.mechanisms).find_map(|it| it.keytab.clone()) {
            Some(keytab) => self.register_and_start_polling(&name, Credential::Keytab(keytab)),
            None => self.unwatch(&name),
        }
    }

    pub(crate) fn watch_secret(&self, secret: &Secret, path: PathBuf) {
        self.register_and_start_polling("cluster-secret", Credential::Secret(secret.clone(), path));
    }

    fn register_and_start_polling(&self, name: &str, credential: Credential) {
        let mut entries = self.0.lock_entries();
        let reloads = entries.get(name).map_or(0, |entry| entry.reloads);
        entries.insert(name.into(), WatchedCredential { credential, reloads, problem: None });
        if !self.0.interval.is_zero() {
            self.start_polling(None);
        }
    }

    /// Call this before anything else is watched.
    pub(crate) fn watch_startup_files(&self, files: StartupFiles) {
        *locks::lock(&self.0.startup_files) = Some(files);
        let directory =
            std::env::var_os("RUNTIME_DIRECTORY").filter(|_| !self.0.interval.is_zero());
        self.start_polling(directory.map(|it| Path::new(&it).join("reloads")));
    }

    fn start_polling(&self, report: Option<PathBuf>) {
        let (shared, interval) = (Arc::downgrade(&self.0), self.0.interval);
        self.0.thread.call_once(|| {
            if let Err(error) = thread::Builder::new()
                .name("credentials".into())
                .spawn(move || run_reload_loop(&shared, interval, report.as_deref()))
            {
                tracing::error!("cannot start the thread that reloads credentials: {error}");
            }
        });
    }

    /// Why peers may reject this server's certificates, or why it may reject theirs.
    pub fn certificate_problems(&self) -> Vec<String> {
        let entries = self.0.lock_entries();
        let problem = |(name, entry): (&String, &WatchedCredential)| {
            let Credential::Stores(stores, trial) = &entry.credential else { return None };
            Some(format!("{name}: {}", certificate_problem(stores, *trial)?))
        };
        entries.iter().filter_map(problem).collect()
    }

    pub(crate) fn list_conditions(&self, list: &mut ConditionList) {
        let entries = self.0.lock_entries();
        let mut expiring = ExpiringCertificates::new(now_seconds());
        for (name, entry) in entries.iter() {
            if let Credential::Stores(stores, _) = &entry.credential {
                expiring.check_stores(name, &stores.chain(), &stores.trusted());
            }
            if let Some(problem) = &entry.problem {
                list.add(
                    kinds::CREDENTIAL_RELOAD_FAILED,
                    format_args!("the previous credentials of {name} stay in use: {problem}"),
                );
            }
        }
        expiring.report(list);
        for change in locks::lock(&self.0.changes_awaiting_restart).iter() {
            list.add(kinds::RESTART_PENDING, change);
        }
    }

    pub(crate) fn write_metrics(&self, page: &mut MetricsPage) {
        let entries = self.0.lock_entries();
        let help = "Unix time at which the first certificate of a store expires";
        let mut expiry =
            page.start_family("janus_certificate_expiry_timestamp_seconds", Kind::Gauge, help);
        for (name, entry) in entries.iter() {
            let Credential::Stores(stores, _) = &entry.credential else { continue };
            for (store, certificates) in
                [("keystore", stores.chain()), ("truststore", stores.trusted())]
            {
                if let Some(first) = certificates.iter().map(|it| it.not_after).min() {
                    expiry.write_sample(&[("name", name), ("store", store)], first);
                }
            }
        }
        let mut reloads = page.start_family(
            "janus_credential_reloads_total",
            Kind::Counter,
            "Changes of credential files that took effect",
        );
        entries
            .iter()
            .for_each(|(name, entry)| reloads.write_sample(&[("name", name)], entry.reloads));
        let mut failed = page.start_family(
            "janus_credential_reload_failed",
            Kind::Gauge,
            "1 while the files are unusable and their previous content stays in use",
        );
        entries.iter().for_each(|(name, entry)| {
            failed.write_sample(&[("name", name)], u8::from(entry.problem.is_some()))
        });
    }
}

fn now_seconds() -> i64 {
    clock::now_ms() / 1000
}

fn certificate_problem(
    stores: &CertificateStores,
    trial: Option<HandshakeCheck>,
) -> Option<tls::Error> {
    stores.certificate_warning().or_else(|| stores.check_handshake(trial?).err())
}

fn run_reload_loop(shared: &Weak<Shared>, interval: Duration, report: Option<&Path>) {
    let write_report = |text: String| {
        // Without a report, the server is restarted instead.
        report.and_then(|path| atomic_file::write_unsynced(path, text.as_bytes()).ok());
    };
    write_report("0\n".into());
    loop {
        thread::sleep(if interval.is_zero() { INTERVAL_WITHOUT_RELOADING } else { interval });
        let Some(shared) = shared.upgrade() else { return };
        if !interval.is_zero() {
            let began_ms = clock::now_ms();
            write_report(format!("{began_ms}\n{}", shared.reload_all().concat()));
        }
        let changes = locks::lock(&shared.startup_files).as_mut().map(|it| it.describe_changes());
        *locks::lock(&shared.changes_awaiting_restart) = changes.unwrap_or_default();
    }
}

impl Shared {
    /// Returns a line for each credential whose files were rejected.
    fn reload_all(&self) -> Vec<String> {
        // Copy the list and reload outside the lock, so that a slow disk blocks no other thread.
        let credentials: Vec<_> = self
            .lock_entries()
            .iter()
            .map(|(name, it)| (name.clone(), it.credential.clone()))
            .collect();
        let mut problems = Vec::new();
        for (name, credential) in credentials {
            let result = credential.reload();
            problems.extend(result.as_ref().err().map(|error| format!("{name}: {error}\n")));
            if let Some(entry) = self.lock_entries().get_mut(&name) {
                entry.record_reload_result(&name, result);
            }
        }
        problems
    }

    fn lock_entries(&self) -> MutexGuard<'_, BTreeMap<String, WatchedCredential>> {
        locks::lock(&self.entries)
    }
}

impl Credential {
    fn reload(&self) -> Result<bool, Box<dyn Error>> {
        Ok(match self {
            Self::Stores(stores, None) => stores.reload()?,
            Self::Stores(stores, Some(trial)) => stores.reload_if_handshake_works(*trial)?,
            Self::Secret(secret, path) => secret.reload(path)?,
            Self::Keytab(keytab) => keytab.reload()?,
        })
    }
}

impl WatchedCredential {
    fn record_reload_result(&mut self, name: &str, result: Result<bool, Box<dyn Error>>) {
        let problem = result.as_ref().err().map(ToString::to_string);
        match result {
            Ok(true) => {
                self.reloads += 1;
                tracing::info!("reloaded the credentials of {name}");
            }
            Err(error) if problem != self.problem => {
                tracing::warn!("keeping the previous credentials of {name}: {error}")
            }
            _ => {}
        }
        self.problem = problem;
    }
}
