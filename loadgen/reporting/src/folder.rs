//! Reads the folder that a run has left, and writes its page for browsers.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::{fs, io};

use hdrhistogram::Histogram;
use latency::hlog;
use latency::hlog::Logged;
use thiserror::Error;

use crate::review::Review;
use crate::slowest::{self, SLOWEST_FILE};
use crate::{HLOG_FILE, HTML_FILE, SUMMARY_FILE, Summary, html};

pub struct Folder {
    pub path: PathBuf,
    pub summary: Summary,
    log: Vec<u8>,
}

/// Writes the page of a finished run again.
///
/// # Errors
/// If a file of the run cannot be read, or the page cannot be written.
pub fn renew_page(path: &Path) -> Result<(), FolderError> {
    let folder = Folder::open(path)?;
    let sums = hlog::sums(&folder.log).map_err(|error| folder.damaged(error))?;
    let latency = sums.get(&None).cloned().unwrap_or_default().ranked();
    let review = Review::new(&folder.summary, &folder.log);
    let page = html::render(&folder.summary, &latency, &folder.log, &review);
    let written = save_page(path, page);
    written.map_err(|error| FolderError::of(path, HTML_FILE, error))
}

/// Writes the page of a run that has just ended. It gets a page even if its log cannot be read.
pub fn write_page(
    dir: &Path,
    summary: &Summary,
    latency: &Histogram<u64>,
    log: &[u8],
    review: &Review,
) -> io::Result<()> {
    let render = |log| html::render(summary, latency, log, review);
    save_page(dir, render(log).or_else(|_| render(&[])))
}

fn save_page(dir: &Path, page: anyhow::Result<String>) -> io::Result<()> {
    fs::write(dir.join(HTML_FILE), page.map_err(io::Error::other)?)
}

/// A file of a run is missing or damaged.
#[derive(Debug, Error)]
#[error("{}: {error}", path.display())]
pub struct FolderError {
    path: PathBuf,
    error: io::Error,
}

impl FolderError {
    fn of(folder: &Path, file: &str, error: io::Error) -> Self {
        let path = folder.join(file);
        Self { path, error }
    }
}

impl Folder {
    pub(crate) fn open(path: &Path) -> Result<Self, FolderError> {
        let at = |file, error| FolderError::of(path, file, error);
        let summary = Summary::read(&path.join(SUMMARY_FILE));
        let mut summary = summary.map_err(|error| at(SUMMARY_FILE, error))?;
        summary.keep_slowest(slowest::read(path).map_err(|error| at(SLOWEST_FILE, error))?);
        let log = input::stored(&path.join(HLOG_FILE));
        Ok(Self {
            path: path.to_owned(),
            summary,
            log: log.map_err(|error| at(HLOG_FILE, error))?,
        })
    }

    /// Opens a run whose log has the histograms of each kind of request.
    pub fn with_kinds(path: &Path) -> Result<Self, FolderError> {
        let folder = Self::open(path)?;
        let mut tags = folder.histograms().map(|logged| logged.map(|it| it.tag));
        let tag = tags.find_map(Result::transpose).transpose()?;
        drop(tags);
        if tag.is_some() {
            return Ok(folder);
        }
        Err(folder.damaged(
            "no kind of request has a histogram. Either there were no answers, or an earlier \
             version wrote the file. Repeat the run",
        ))
    }

    /// The error of a log with a wrong histogram.
    fn damaged(&self, why: impl Display) -> FolderError {
        let error = io::Error::new(io::ErrorKind::InvalidData, why.to_string());
        FolderError::of(&self.path, HLOG_FILE, error)
    }

    /// The requests of every second, tag by tag.
    pub fn entries(&self) -> impl Iterator<Item = Result<hlog::Entry, FolderError>> {
        let wrong = |error| FolderError::of(&self.path, HLOG_FILE, error);
        hlog::entries(&self.log).map(move |entry| entry.map_err(wrong))
    }

    /// The histograms of every second, one by one.
    pub fn histograms(&self) -> impl Iterator<Item = Result<Logged, FolderError>> {
        let wrong = |error| FolderError::of(&self.path, HLOG_FILE, error);
        hlog::read(&self.log).map(move |logged| logged.map_err(wrong))
    }
}
