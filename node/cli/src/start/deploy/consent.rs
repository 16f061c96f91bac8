//! Asks the operator before a step that fails requests or removes a host.

use std::collections::BTreeSet;
use std::io;

use crate::failure::Failure;

pub(super) struct Consent {
    /// The flag `--yes`.
    is_given: bool,
    agreed: BTreeSet<String>,
}

impl Consent {
    pub(super) const fn new(is_given: bool) -> Self {
        Self {
            is_given,
            agreed: BTreeSet::new(),
        }
    }

    /// Fails unless the operator agrees. Each question is asked once.
    pub(super) fn ask(&mut self, question: &str) -> Result<(), Failure> {
        if self.is_given || self.agreed.contains(question) {
            return Ok(());
        }
        eprint!("{question} [y/N] ");
        let mut answer = String::new();
        if io::stdin().read_line(&mut answer).unwrap_or(0) == 0 {
            eprintln!();
            return Err(Failure::usage(
                "the question has no answer: give --yes to agree",
            ));
        }
        if !matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
            return Err(Failure::usage("the answer is no"));
        }
        self.agreed.insert(question.to_owned());
        Ok(())
    }
}
