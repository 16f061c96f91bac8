//! Durations and sizes: a decimal number and a unit.
//!
//! The libraries read only the unit. `humantime` refuses `.5s` and `0.001h`, and takes `1 5s` for 15
//! seconds. `parse-size` rounds to the nearest byte, but 0.4.0 rounds up, and the members of a ring
//! must agree on `value_max`.

use std::time::Duration;

/// `250ms`, `0.5s`, `5min`, `2 hours`, `7d`; a plain number is seconds. Months and years are
/// refused, because they have no fixed length.
#[must_use]
pub fn duration(text: &str) -> Option<Duration> {
    let (number, unit) = split(text);
    let unit = match unit.to_ascii_lowercase().as_str() {
        // systemd reads this as months.
        _ if unit == "M" => return None,
        "" => Duration::from_secs(1),
        "millisecond" | "milliseconds" => Duration::from_millis(1),
        unit => humantime::parse_duration(&format!("1{unit}")).ok()?,
    };
    let seconds = number.parse::<f64>().ok()? * unit.as_secs_f64();
    Duration::try_from_secs_f64(seconds)
        .ok()
        .filter(|_| unit <= WEEK)
}

/// `4096`, `64KiB`, `64mb`, `1.5G`; a plain number is bytes, and every unit is a power of 1,024.
#[must_use]
pub fn size(text: &str) -> Option<u64> {
    let (number, unit) = split(text);
    let unit = unit.to_ascii_lowercase().replace("bytes", "b");
    let binary = parse_size::Config::new().with_binary();
    match binary.parse_size(format!("1{unit}")).ok()? {
        // Bytes have no fractions: the point in `65.000` separates thousands.
        1 => number.parse().ok(),
        unit => {
            let bytes = number.parse::<f64>().ok()? * unit as f64;
            (0.0..u64::MAX as f64)
                .contains(&bytes)
                .then_some(bytes.ceil() as u64)
        }
    }
}

fn split(text: &str) -> (&str, &str) {
    let number = text.trim_end_matches(char::is_alphabetic);
    (number.trim(), &text[number.len()..])
}

const WEEK: Duration = Duration::from_secs(7 * 86_400);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units() {
        for (texts, us) in [
            (&["0", "0s"][..], 0),
            (&["250us", "0.25ms", "2.5e-4"], 250),
            (
                &[
                    "500ms",
                    "500 MS",
                    "500msec",
                    "500 milliseconds",
                    "0.5s",
                    ".5",
                ],
                500_000,
            ),
            (
                &["1", "1.", "1s", "1sec", "1secs", "1 second", "1 Seconds"],
                1_000_000,
            ),
            (&["3.6s", "0.001h"], 3_600_000),
            (
                &[
                    "90",
                    "1.5m",
                    "1.5min",
                    "1.5mins",
                    "1.5 minute",
                    "1.5 Minutes",
                ],
                90_000_000,
            ),
            (
                &["2h", "2 H", "2hr", "2hrs", "2hour", "2 hours"],
                7_200_000_000,
            ),
            (
                &["7d", "7day", "7 days", "1w", "1 week", "1weeks"],
                604_800_000_000,
            ),
            (&["3650d"], 315_360_000_000_000),
        ] {
            for text in texts {
                assert_eq!(duration(text), Some(Duration::from_micros(us)), "{text}");
            }
        }
        for text in [
            "", "s", "-1s", "1,5s", "1 5s", "1.2.3s", "1M", "1month", "5 years", "inf", "nan s",
            "1e20",
        ] {
            assert_eq!(duration(text), None, "{text}");
        }
    }

    #[test]
    fn sizes_have_binary_units() {
        for (texts, bytes) in [
            (&["65495", "65495b", "65495 Bytes"][..], 65_495),
            (&["64k", "64KB", "64Ki", "64KiB"], 64 << 10),
            (&["1.2MiB"], 1_258_292),
            (&["512m", ".5G"], 512 << 20),
            (&["1G", "1gb", "1 GB", "1Gi", "1024M"], 1 << 30),
            (&["1.5GiB"], 1_536 << 20),
            (&["16TiB"], 16 << 40),
        ] {
            for text in texts {
                assert_eq!(size(text), Some(bytes), "{text}");
            }
        }
        for text in [
            "",
            "k",
            "-1k",
            "65.000",
            "1,5GB",
            "1 5G",
            "1x",
            "99999999999T",
        ] {
            assert_eq!(size(text), None, "{text}");
        }
    }
}
