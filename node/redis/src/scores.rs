//! Reads and writes the scores of sorted sets as Redis does.

use std::io::Write as _;

use super::reply;

/// A number without spaces around it. One that overflows or underflows is none, and neither is NaN.
pub(super) fn parse(text: &[u8]) -> Option<f64> {
    let number = parse_bound(text).filter(|_| !text.is_empty())?;
    let mut digits = text.iter().take_while(|it| !it.eq_ignore_ascii_case(&b'e'));
    let is_out_of_range =
        (number == 0.0 || number.is_infinite()) && digits.any(|it| matches!(it, b'1'..=b'9'));
    (!is_out_of_range).then_some(number)
}

/// The number in a bound of a range, for which Redis is less strict.
pub(super) fn parse_bound(text: &[u8]) -> Option<f64> {
    let number = match text {
        [] => 0.0,
        _ => str::from_utf8(text).ok()?.parse().ok()?,
    };
    Some(number).filter(|it: &f64| !it.is_nan())
}

pub(super) fn write(out: &mut Vec<u8>, score: f64, is_resp3: bool) {
    let (mut whole, mut buffer) = (itoa::Buffer::new(), [0; 32]);
    let usual = match score as i64 {
        it if it as f64 == score && (1..1 << 53).contains(&it.unsigned_abs()) => {
            Some(whole.format(it))
        }
        _ => plain_fraction(score, &mut buffer),
    };
    match usual {
        Some(text) => reply::line(out, b',', text, is_resp3),
        None => reply::line(out, b',', &text(score), is_resp3),
    }
}

/// The [`text`] of a usual score with a fraction, in a third of the time.
fn plain_fraction(score: f64, buffer: &mut [u8; 32]) -> Option<&str> {
    let mut rest = (1e-3..1e15)
        .contains(&score.abs())
        .then_some(&mut buffer[..])?;
    write!(rest, "{score}").ok()?;
    let unused = rest.len();
    let text = str::from_utf8(&buffer[..buffer.len() - unused]).ok()?;
    (score.abs() < 1e4 || text.split_once('.')?.1.len() < 7).then_some(text)
}

/// The shortest digits that give the same number. Very large and very small numbers get an exponent.
pub(super) fn text(score: f64) -> String {
    if score != 0.0 && score.fract() == 0.0 && score.abs() <= (i64::MAX / 2) as f64 {
        return (score as i64).to_string();
    }
    let short = format!("{score:e}");
    let Some((mantissa, Ok(exponent))) = short
        .split_once('e')
        .map(|(it, exponent)| (it, exponent.parse::<i32>()))
    else {
        return short;
    };
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    let is_plain = match exponent + 1 - digits {
        0.. => exponent < digits + 7,
        last => last > -7 || exponent.abs() < 4,
    };
    if is_plain {
        score.to_string()
    } else {
        format!("{mantissa}e{exponent:+}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_written_as_they_are_read() {
        for wanted in "0 -0 3 -1.5 0.1 inf -inf 1e+20 1.5e-7 0.0001 1767052800000000000".split(' ')
        {
            assert_eq!(parse(wanted.as_bytes()).map(text).as_deref(), Some(wanted));
        }
        for digits in [1.0, -1.5, 1.234_567_8, 1.0 / 3.0] {
            for score in (-9..22).map(|it| digits * 10f64.powi(it)) {
                let mut out = Vec::new();
                write(&mut out, score, true);
                assert_eq!(out, format!(",{}\r\n", text(score)).as_bytes());
            }
        }
        for wrong in ["", " 1", "1 ", "nan", "1e999", "1e-999", "one"] {
            assert_eq!(parse(wrong.as_bytes()), None, "{wrong}");
        }
    }
}
