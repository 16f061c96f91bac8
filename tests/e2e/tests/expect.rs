//! Checks of how a program has ended.

use harness::process::Finished;

/// Expects the exit `code`, and each of `words` in the standard output or the standard error.
#[track_caller]
pub(crate) fn expect(ended: &Finished, code: i32, words: &[&str]) {
    expect_in(ended, code, words, &[&ended.stdout, &ended.stderr]);
}

/// Expects the exit `code`, and each of `words` in the standard output.
#[track_caller]
pub(crate) fn expect_stdout(ended: &Finished, code: i32, words: &[&str]) {
    expect_in(ended, code, words, &[&ended.stdout]);
}

/// Expects the exit `code`, and a single line on the standard error, which has all of `words`.
#[track_caller]
pub(crate) fn expect_refusal(ended: &Finished, code: i32, words: &[&str]) {
    let refusal = ended.stderr.trim_end();
    expect_in(ended, code, words, &[refusal]);
    assert_eq!(refusal.lines().count(), 1, "one line, not: {refusal}");
}

#[track_caller]
fn expect_in(ended: &Finished, code: i32, words: &[&str], outputs: &[&str]) {
    let said = format!("{}{}", ended.stdout, ended.stderr);
    assert_eq!(ended.code, Some(code), "looking for {words:?} in: {said}");
    let is_missing = |word: &&&str| !outputs.iter().any(|it| it.contains(**word));
    let missing = Vec::from_iter(words.iter().filter(is_missing));
    assert!(missing.is_empty(), "{missing:?} not in: {said}");
}
