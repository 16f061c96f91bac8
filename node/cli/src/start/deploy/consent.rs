//! Asks the operator before a step that fails requests, removes a host or undoes a change.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};

use crate::failure::Failure;
use crate::print;

pub(super) struct Consent {
    /// The flag `--yes`.
    is_given: bool,
    /// The flag `--found`.
    may_found: bool,
    agreed: BTreeSet<String>,
}

impl Consent {
    pub(super) const fn new(is_given: bool, may_found: bool) -> Self {
        Self {
            is_given,
            may_found,
            agreed: BTreeSet::new(),
        }
    }

    /// Fails unless the operator agrees. Each question is asked once.
    pub(super) fn ask(&mut self, question: &str) -> Result<(), Failure> {
        let is_founding = self.may_found && question == super::plan::FIRST_FOUNDING;
        if !self.is_given && !is_founding && !self.agreed.contains(question) {
            prompt(question, "--yes")?;
            self.agreed.insert(question.to_owned());
        }
        Ok(())
    }

    /// Asks for a new ring in place of one that has run. `--yes` does not agree, because a script
    /// cannot tell lost disks from those that are not mounted.
    pub(super) fn ask_to_found(&self) -> Result<(), Failure> {
        if self.may_found {
            return Ok(());
        }
        prompt(
            "No host has data of this ring. If a disk is not mounted, or a removed host still has its \
             data, correct that instead. Found a new, empty ring, as `chordite found` does?",
            "--found",
        )
    }
}

/// A pipe is no answer: its next line may be meant for another command, or may never come.
fn prompt(question: &str, flag: &str) -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(format!(
            "{question} There is no terminal to ask at: give {flag} to agree"
        )));
    }
    eprint!("{} [y/N] ", print::harmless(question));
    let mut answer = String::new();
    // An answer that cannot be read is no.
    drop(io::stdin().read_line(&mut answer));
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::usage("the answer is no")),
    }
}
