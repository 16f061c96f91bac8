//! The self-signed identity of a node or client in an open ring, and the search for its nonce.

use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use proto::identity;
use proto::message::Role;
use proto::work::{self, Proof, Puzzle};
use rcgen::{KeyPair, PublicKeyData as _, SanType};

use super::{
    CA_CERT_FILE, CERT_FILE, CaError, KEY_FILE, Subject, first_certificate, in_days, leaf, read,
    replace, signing_key, unusable, write_new,
};
use crate::config::Config;
use crate::disk::make_folder;
use crate::whole_file::PRIVATE;

/// The days of a certificate, whose dates no peer checks.
pub const WORK_DAYS: u32 = 36_500;

/// An identity that is wanted, and its files.
pub struct Work<'a> {
    subject: Subject,
    difficulty: u8,
    key: &'a Path,
    cert: &'a Path,
}

impl<'a> Work<'a> {
    /// The work that a node has to do before it starts, if any.
    pub fn due(config: &'a Config) -> Result<Option<Self>, CaError> {
        let Some(difficulty) = config.work() else {
            return Ok(None);
        };
        let subject = Subject {
            name: config.advertise.clone(),
            role: Role::Node,
            ring: config.ring.clone(),
            expires: in_days(WORK_DAYS),
        };
        let work = Self {
            subject,
            difficulty,
            key: &config.hostkey,
            cert: &config.hostcert,
        };
        Ok((!work.is_done()?).then_some(work))
    }

    fn is_done(&self) -> Result<bool, CaError> {
        let key = self
            .key
            .exists()
            .then(|| signing_key(self.key))
            .transpose()?;
        let Some((key, (cert, proof))) = key.zip(self.kept()?) else {
            return Ok(false);
        };
        let Subject {
            name, role, ring, ..
        } = &self.subject;
        Ok(identity::read(&cert)
            .is_ok_and(|it| (&it.name, &it.role, &it.ring) == (name, role, ring))
            && work::public_key(&cert) == Some(&key.subject_public_key_info())
            && proof.difficulty == self.difficulty
            && work::check(&cert, self.difficulty).is_ok())
    }

    /// The certificate of an earlier search. That of an authority is never replaced.
    fn kept(&self) -> Result<Option<(Vec<u8>, Proof)>, CaError> {
        if !self.cert.exists() {
            return Ok(None);
        }
        let cert = first_certificate(self.cert)?;
        let proof = Proof::of(&cert).ok_or_else(|| {
            unusable(
                self.cert,
                "it is of an authority: for admission = work, name a new file",
            )
        })?;
        Ok(Some((cert, proof)))
    }

    /// Writes the certificate, and the key unless it exists. `tell` gets lines about the progress.
    pub fn carry_out(&self, tell: impl Fn(&str)) -> Result<(), CaError> {
        let (Subject { ring, name, .. }, difficulty) = (&self.subject, self.difficulty);
        let kept = self.kept()?.map(|(_, proof)| Proof {
            difficulty,
            ..proof
        });
        for dir in [self.key, self.cert]
            .into_iter()
            .filter_map(Path::parent)
            .filter(|it| !it.as_os_str().is_empty())
        {
            make_folder(dir).map_err(super::failed(dir))?;
        }
        if !self.key.exists() {
            write_new(self.key, &KeyPair::generate()?.serialize_pem(), PRIVATE)?;
        }
        let key = signing_key(self.key)?;
        let puzzle = Puzzle::new(ring, name, &key.subject_public_key_info());
        let tell = |text: &str| {
            tell(&format!(
                "proof of work for {name}, difficulty {difficulty}: {text}"
            ));
        };
        let proof = kept
            .filter(|it| puzzle.is_solved_by(*it))
            .unwrap_or_else(|| search(&puzzle, difficulty, tell));
        let mut params = leaf(&self.subject, &[])?;
        params
            .subject_alt_names
            .push(SanType::URI(proof.uri().try_into()?));
        replace(self.cert, &params.self_signed(&key)?.pem())?;
        tell(&format!("kept in {}", self.cert.display()));
        Ok(())
    }
}

/// Makes an identity in a folder, with the same three files as an authority's.
pub fn work(
    subject: Subject,
    difficulty: u8,
    out: &Path,
    tell: impl Fn(&str),
) -> Result<(), CaError> {
    let [key, cert, ca] = [KEY_FILE, CERT_FILE, CA_CERT_FILE].map(|name| out.join(name));
    if ca.exists() && Proof::of(&first_certificate(&ca)?).is_none() {
        return Err(CaError::Exists(ca));
    }
    let work = Work {
        subject,
        difficulty,
        key: &key,
        cert: &cert,
    };
    if !work.is_done()? {
        work.carry_out(tell)?;
    }
    replace(&ca, &read(&cert)?)
}

fn search(puzzle: &Puzzle, difficulty: u8, tell: impl Fn(&str)) -> Proof {
    let (next, found, start) = (AtomicU64::new(0), OnceLock::new(), Instant::now());
    let step = || {
        let first = next.fetch_add(STEP, Ordering::Relaxed);
        let mut proofs = (first..first + STEP).map(|nonce| Proof { difficulty, nonce });
        proofs
            .find(|it| puzzle.is_solved_by(*it))
            .map(|it| found.get_or_init(|| it))
            .or(found.get())
    };
    thread::scope(|scope| {
        for _ in 1..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| while step().is_none() {});
        }
        let mut due = Duration::from_secs(1);
        loop {
            if let Some(proof) = step() {
                return *proof;
            }
            if start.elapsed() >= due {
                let (tried, seconds) =
                    (next.load(Ordering::Relaxed), start.elapsed().as_secs_f64());
                let mean = seconds * 16_f64.powi(difficulty.into()) / tried as f64;
                tell(&format!(
                    "{tried} hashes in {seconds:.0} s; a search takes {mean:.0} s on average"
                ));
                due += due.min(TELL_INTERVAL_MAX);
            }
        }
    })
}

const STEP: u64 = 1 << 14;
const TELL_INTERVAL_MAX: Duration = Duration::from_secs(10);
