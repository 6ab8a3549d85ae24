//! The certificate in use, which follows its files.
//!
//! Invariant: a certificate that is valid now is replaced only by another that is.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tigerchat_runtime::thread;
use tracing::{error, info};

use super::{Certificate, CertificateError, Validity, load, provider};

/// The files are read and compared, because neither their times nor inotify show each way of swapping a link.
const READ_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub struct Served {
    current: Mutex<Option<Certificate>>,
    /// A lock of its own, so that no handshake waits for a disk.
    source: Mutex<Source>,
    /// The worst of its problems.
    problem: Mutex<Option<String>>,
}

#[derive(Debug, Default)]
struct Source {
    files: Option<(PathBuf, PathBuf)>,
    /// The problems at the last reading. Each is logged once.
    problems: Vec<String>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics with the lock")
}

impl Served {
    /// Follows the files of `certificate` from now on. `None` turns TLS off.
    pub fn configure(&self, certificate: Option<Certificate>) {
        let mut source = locked(&self.source);
        let files = certificate.as_ref().map(|it| (it.file.clone(), it.key_file.clone()));
        *source = Source { files, problems: Vec::new() };
        match certificate {
            Some(certificate) => self.offer(Ok(certificate), &mut source, SystemTime::now()),
            None => *locked(&self.current) = None,
        }
    }

    /// Starts the thread that reads the files. It runs until the process exits.
    pub fn watch(self: Arc<Self>) -> io::Result<()> {
        let watch = move || {
            loop {
                std::thread::sleep(READ_EVERY);
                self.read_files(SystemTime::now());
            }
        };
        thread::spawn_named("certificate", watch).map(drop)
    }

    pub fn validity(&self) -> Option<Validity> {
        locked(&self.current).as_ref().map(|certificate| certificate.validity)
    }

    /// What was wrong at the last reading, unless TLS is off.
    pub fn problem(&self) -> Option<String> {
        self.validity().and_then(|_| locked(&self.problem).clone())
    }

    /// TLS 1.2 and 1.3 with whichever certificate is in use at each handshake, or `None` if TLS is off.
    pub fn server_config(self: &Arc<Self>) -> Option<Arc<ServerConfig>> {
        self.validity()?;
        let builder = ServerConfig::builder_with_provider(Arc::new(provider()));
        let builder = builder.with_safe_default_protocol_versions().expect("ring supports them");
        let mut config = builder.with_no_client_auth().with_cert_resolver(self.clone());
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        Some(Arc::new(config))
    }

    fn read_files(&self, now: SystemTime) {
        let mut source = locked(&self.source);
        if let Some((chain, key)) = &source.files {
            self.offer(load(chain, key), &mut source, now);
        }
    }

    fn offer(&self, read: Result<Certificate, CertificateError>, source: &mut Source, now: SystemTime) {
        let (mut current, mut problems) = (locked(&self.current).clone(), Vec::new());
        let is_valid = current.as_ref().is_some_and(|it| it.check_dates(now).is_ok());
        match read.and_then(|new| if is_valid { new.check_dates(now).map(|()| new) } else { Ok(new) }) {
            Ok(new) => {
                let old = current.replace(new.clone());
                locked(&self.current).clone_from(&current);
                if old.is_some_and(|old| old.certified.cert != new.certified.cert) {
                    let until = humantime::format_rfc3339_seconds(new.validity.end);
                    info!(file = %new.file.display(), %until, "serving a new certificate");
                }
            }
            Err(error) => problems.push(format!("the previous certificate stays in use: {error}")),
        }
        if let Some(Err(error)) = current.map(|it| it.check_dates(now)) {
            problems.push(format!("clients refuse the certificate in use: {error}"));
        }
        problems.iter().filter(|it| !source.problems.contains(it)).for_each(|problem| error!("{problem}"));
        *locked(&self.problem) = problems.last().cloned();
        source.problems = problems;
    }
}

impl ResolvesServerCert for Served {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        locked(&self.current).as_ref().map(|certificate| Arc::clone(&certificate.certified))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_replaces_a_valid_one_only_between_its_dates() {
        let (file, served) = (tempfile::NamedTempFile::new().unwrap(), Served::default());
        let year = |year| rcgen::date_time_ymd(year, 1, 1);
        let write = |start, end| {
            let (mut params, key) =
                (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
            (params.not_before, params.not_after) = (year(start), year(end));
            std::fs::write(&file, params.self_signed(&key).unwrap().pem() + &key.serialize_pem()).unwrap();
            Validity { start: year(start).into(), end: year(end).into() }
        };
        let read_in = |now| {
            served.read_files(year(now).into());
            (served.validity().unwrap(), locked(&served.source).problems.len())
        };
        let first = write(1999, 2040);
        served.configure(Some(load(file.path(), file.path()).unwrap()));
        write(2010, 2020);
        assert_eq!(read_in(2030), (first, 1));
        // Dates from 2050 on have another encoding.
        let next = write(2035, 2060);
        assert_eq!(read_in(2030), (first, 1));
        assert_eq!(read_in(2036), (next, 0));
        assert_eq!(read_in(2061), (next, 1));
        std::fs::write(&file, "").unwrap();
        assert_eq!(read_in(2061), (next, 2));
    }
}
