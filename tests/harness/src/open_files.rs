//! The limit of open files of a program that runs tests or benchmarks. A login shell allows 1,024, which
//! all tests of one program have to share.

use rustix::process::{Resource, getrlimit, setrlimit};

use crate::skip;

/// Raises the soft limit to the hard one, and returns it. The start of the first process does this too,
/// so that no test depends on which others have run before it.
pub fn raise_limit() -> u64 {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // If this fails, the old limit decides.
    let _ = setrlimit(Resource::Nofile, limit);
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Whether a test may open so many files beside the other tests. If not, it is reported as skipped.
#[must_use]
pub fn are_available(files: u64) -> bool {
    let (needed, limit) = (files + OF_OTHER_TESTS, raise_limit());
    if limit < needed {
        skip::because(format_args!(
            "it needs {needed} open files, and `ulimit -Hn` allows {limit}"
        ));
    }
    limit >= needed
}

const OF_OTHER_TESTS: u64 = 1_000;
