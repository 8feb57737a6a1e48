//! Reloading certificates when their files change.
//!
//! Invariants:
//!
//! - If the new files cannot be used, the current certificates stay in use, and this is logged
//!   once.
//! - New files are loaded when two successive checks found the same contents. Otherwise, a file
//!   could be loaded while it is still being copied.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use ranch_platform::host;
use ranch_proto::schema::MetricFamily;

use super::certificate::span;
use super::error::TlsError;
use super::{EXPIRY_NEAR, now_s};

/// Interval between two checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The end of a certificate's validity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// The use of the certificate: `links`, `ca` or `https`.
    pub of: &'static str,
    /// In seconds since the Unix epoch.
    pub not_after_s: u64,
}

/// A value that contains certificates.
pub trait HasExpiry: Send + Sync + 'static {
    /// The expiry of each certificate.
    fn expiries(&self) -> &[Expiry];
}

type Load<T> = Box<dyn Fn(&[Vec<u8>]) -> Result<T, TlsError> + Send + Sync>;

/// A value that is loaded from files.
pub struct Reloadable<T> {
    paths: Vec<PathBuf>,
    load: Load<T>,
    current: RwLock<Arc<T>>,
    state: Mutex<State>,
    failures: AtomicU64,
}

/// Fingerprints of the contents of the files.
struct State {
    /// The contents from which the current value was loaded.
    loaded: blake3::Hash,
    /// The contents that the last check found.
    last: blake3::Hash,
    /// The last contents that could not be used, with the reason.
    failed: Option<(blake3::Hash, String)>,
}

impl<T: HasExpiry> Reloadable<T> {
    /// Loads the first value. `load` gets the contents of the files in the order of `paths`.
    ///
    /// # Errors
    /// If a file cannot be read, and the errors of `load`.
    pub fn open(
        paths: Vec<PathBuf>,
        load: impl Fn(&[Vec<u8>]) -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Self, TlsError> {
        let texts = paths.iter().map(|path| read(path)).collect::<Result<Vec<_>, _>>()?;
        let current = RwLock::new(Arc::new(load(&texts)?));
        let loaded = fingerprint(&texts);
        let state = Mutex::new(State { loaded, last: loaded, failed: None });
        Ok(Self { paths, load: Box::new(load), current, state, failures: AtomicU64::new(0) })
    }

    #[must_use]
    pub fn current(&self) -> Arc<T> {
        Arc::clone(&self.current.read())
    }

    /// Starts a task that checks the files until `self` is dropped.
    pub fn follow(self: &Arc<Self>) {
        let this = Arc::downgrade(self);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                let Some(this) = Weak::upgrade(&this) else { return };
                // Fails only while the process is stopping.
                let _ = host::spawn_blocking(move || this.check()).await;
            }
        });
    }

    /// Loads files that this process has just written, without waiting for the next checks.
    pub fn reload(&self) {
        self.check();
        self.check();
    }

    /// Checks the files once, and loads them if they have changed.
    fn check(&self) {
        let texts = self.paths.iter().map(|path| read(path)).collect::<Result<Vec<_>, _>>();
        let found = match &texts {
            Ok(texts) => fingerprint(texts),
            Err(error) => blake3::hash(error.to_string().as_bytes()),
        };
        let mut state = self.state.lock();
        let is_settled = std::mem::replace(&mut state.last, found) == found;
        if found == state.loaded {
            state.failed = None;
            return;
        }
        if !is_settled || state.failed.as_ref().is_some_and(|(failed, _)| *failed == found) {
            return;
        }
        let first = self.paths.first().map_or_default(|path| path.display().to_string());
        match texts.and_then(|texts| (self.load)(&texts)) {
            Ok(value) => {
                let expiry = value.expiries().iter().map(|expiry| expiry.not_after_s).min();
                let left = expiry.map(|at| span(at.saturating_sub(now_s())));
                let left = left.map_or_default(|left| format!("; they expire in {left}"));
                *self.current.write() = Arc::new(value);
                state.loaded = found;
                state.failed = None;
                tracing::info!("loaded new certificates (files: {first} …){left}");
            }
            Err(error) => {
                self.failures.fetch_add(1, Relaxed);
                tracing::warn!("new certificates are not used, the old ones are kept: {error}");
                state.failed = Some((found, error.to_string()));
            }
        }
    }
}

/// Reports the state of certificates.
pub trait CertificateHealth: Send + Sync {
    /// Error messages for the operator, one for each problem.
    fn problems(&self) -> Vec<String>;

    /// Metrics of the remaining validity, and of failures to load new certificates.
    fn metrics(&self) -> Vec<MetricFamily>;
}

impl<T: HasExpiry> CertificateHealth for Reloadable<T> {
    fn metrics(&self) -> Vec<MetricFamily> {
        let help = "Seconds until a certificate expires.";
        let mut expiries = MetricFamily::gauge("ranch_tls_certificate_expiry_seconds", help);
        let help = "Number of times that new certificates could not be used.";
        let mut failures = MetricFamily::counter("ranch_tls_reload_errors_total", help);
        let current = self.current();
        for expiry in current.expiries() {
            let left = expiry.not_after_s as f64 - now_s() as f64;
            expiries.push(&[("certificate", expiry.of)], left);
        }
        if let Some(first) = current.expiries().first() {
            failures.push(&[("certificate", first.of)], self.failures.load(Relaxed) as f64);
        }
        vec![expiries, failures]
    }

    fn problems(&self) -> Vec<String> {
        let failed = self.state.lock().failed.clone();
        let failed = failed.map(|(_, reason)| format!("new certificates are not used: {reason}"));
        let current = self.current();
        let expiries = current.expiries().iter().filter_map(expiry_problem);
        expiries.chain(failed).collect()
    }
}

/// Describes a certificate that has expired or will expire soon.
fn expiry_problem(expiry: &Expiry) -> Option<String> {
    let certificate = match expiry.of {
        "ca" => "the CA's certificate",
        "https" => "the certificate for HTTPS",
        _ => "the certificate",
    };
    let now = now_s();
    let remedy = match expiry.of {
        "ca" => "begin to replace it with `ranch certs rotate --ca`",
        "https" => "replace the files of [router] tls_cert and tls_key",
        _ => "create a new one with `ranch certs rotate`",
    };
    match expiry.not_after_s.checked_sub(now) {
        None => Some(format!("{certificate} has expired: {remedy}")),
        Some(left) if left < EXPIRY_NEAR.as_secs() => {
            Some(format!("{certificate} expires in {}: {remedy}", span(left)))
        }
        Some(_) => None,
    }
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|source| match source.kind() {
        std::io::ErrorKind::NotFound => TlsError::Missing { path: path.to_owned() },
        _ => TlsError::Read { path: path.to_owned(), source },
    })
}

fn fingerprint(texts: &[Vec<u8>]) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    for text in texts {
        hasher.update(&(text.len() as u64).to_be_bytes());
        hasher.update(text);
    }
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Text([Expiry; 1], Vec<u8>);

    impl HasExpiry for Text {
        fn expiries(&self) -> &[Expiry] {
            &self.0
        }
    }

    fn open(path: &Path, left_s: u64) -> Result<Reloadable<Text>, TlsError> {
        let name = path.to_owned();
        Reloadable::open(vec![path.to_owned()], move |texts| {
            if texts[0].starts_with(b"bad") {
                let detail = "bad".to_owned();
                return Err(TlsError::Malformed { path: name.clone(), detail });
            }
            let expiry = Expiry { of: "links", not_after_s: now_s() + left_s };
            Ok(Text([expiry], texts[0].clone()))
        })
    }

    #[test]
    fn loads_new_files_once_they_are_settled_and_valid() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.crt");
        assert!(matches!(open(&path, 0), Err(TlsError::Missing { .. })));
        std::fs::write(&path, "one").unwrap();
        let reloaded = open(&path, 1 << 30).unwrap();
        let is = |text: &str| reloaded.current().1 == text.as_bytes();
        reloaded.check();
        assert!(is("one") && reloaded.problems().is_empty());
        std::fs::write(&path, "two").unwrap();
        reloaded.check();
        assert!(is("one"), "the file may still be being written");
        reloaded.check();
        assert!(is("two"));
        for wrong in ["bad", ""] {
            std::fs::write(&path, wrong).unwrap();
            if wrong.is_empty() {
                std::fs::remove_file(&path).unwrap();
            }
            (0..4).for_each(|_| reloaded.check());
            assert!(is("two"), "files that cannot be used change nothing");
            assert!(reloaded.problems()[0].contains("x.crt"), "{:?}", reloaded.problems());
        }
        assert_eq!(reloaded.failures.load(Relaxed), 2, "each failure counts once");
        assert!((reloaded.metrics()[1].metrics[0].value - 2.0).abs() < 0.1);
        std::fs::write(&path, "two").unwrap();
        reloaded.check();
        assert!(reloaded.problems().is_empty(), "the file is as it was");
    }

    #[test]
    fn certificates_that_expire_soon_are_a_problem() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.crt");
        std::fs::write(&path, "one").unwrap();
        assert_eq!(open(&path, 15 * 86_400).unwrap().problems(), [""; 0]);
        let soon = open(&path, 13 * 86_400 + 100).unwrap().problems();
        assert!(soon[0].contains("13 days") && soon[0].contains("rotate"), "{soon:?}");
    }
}
