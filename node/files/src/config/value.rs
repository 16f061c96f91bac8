//! Parses and shows the values of settings: words, whole numbers, durations and sizes. The key
//! table checks their ranges.

use std::fmt;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use storage::wal::cipher::MasterKey;
use storage::wal::settings::SyncPolicy;

macro_rules! words {
    ($(#[$doc:meta])* $name:ident {
        $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)+
    }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        pub enum $name { $($(#[$variant_doc])* $variant,)+ }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant,)+];
            /// The words of the choices, in the order of `ALL`.
            pub const WORDS: &[&str] = &[$($word,)+];

            #[must_use]
            pub const fn word(self) -> &'static str {
                Self::WORDS[self as usize]
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.word())
            }
        }
    };
}

words! {
    /// The kernel interface of a shard (`io_driver`).
    IoDriver {
        /// io_uring; if it is not available, epoll and a log line with the reason.
        Auto = "auto",
        /// io_uring; the node does not start without it.
        IoUring = "io_uring",
        Epoll = "epoll",
    }
}

words! {
    /// The least important messages that are logged (`log_level`).
    LogLevel {
        /// Failures.
        Error = "error",
        /// Conditions that an operator should look at.
        Warn = "warn",
        /// Events in the life of the node.
        Info = "info",
        /// Details for developers.
        Debug = "debug",
        Trace = "trace",
    }
}

words! {
    /// The behaviour of hosts that reach at most half of a slot's copies (`minority`).
    Minority {
        Serve = "serve",
        Refuse = "refuse",
    }
}

words! {
    /// How the serving host makes sure that it may answer a read (`reads`).
    Reads {
        Leased = "leased",
        Confirmed = "confirmed",
        /// It asks no other host.
        Local = "local",
    }
}

words! {
    /// How connections move between threads (`balancing`).
    Balancing {
        Fill = "fill",
        Off = "off",
        Spare = "spare",
        Rotate = "rotate",
    }
}

words! {
    /// How a host becomes a member (`admission`).
    Admission {
        Authority = "authority",
        Work = "work",
    }
}

words! {
    /// How lookups get near their targets (`routing`).
    Routing {
        Chord = "chord",
        Kademlia = "kademlia",
    }
}

words! {
    LogFormat {
        Text = "text",
        Json = "json",
    }
}

/// `text` in lower case, or the word that the table has for it.
pub(super) fn usual_word(text: &str) -> String {
    match text.to_ascii_lowercase().as_str() {
        "yes" | "true" | "enabled" | "1" => "on",
        "no" | "false" | "disabled" | "0" => "off",
        "warning" => "warn",
        word => word,
    }
    .to_owned()
}

/// Whether `text` switches an optional setting off. `0` does not: data folders are often numbered.
pub(super) fn is_none(text: &str) -> bool {
    // A list that grows is tested after each item, so a long text must not be copied.
    text.len() < 16
        && text != "0"
        && matches!(usual_word(text).as_str(), "" | "none" | "null" | "off")
}

/// A duration in whole milliseconds, rounded up, as a node keeps its times.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    // Milliseconds have no fractions here: the point in `1.500ms` separates thousands.
    let unit = &text[text.trim_end_matches(char::is_alphabetic).len()..];
    if text.contains('.') && input::duration(&format!("1{unit}"))? <= Duration::from_millis(1) {
        return None;
    }
    let duration = input::duration(text)?;
    // The nanoseconds of a long duration are rounding errors, but a short one must not become 0.
    let ms = (duration.as_micros().div_ceil(1_000)).max((!duration.is_zero()).into());
    ms.try_into().ok().map(Duration::from_millis)
}

/// A lifetime in seconds, rounded up, as messages carry it.
#[must_use]
pub fn whole_seconds(duration: Duration) -> Option<u32> {
    u32::try_from(duration.as_millis().div_ceil(1_000)).ok()
}

/// The shortest text that [`parse_duration`] reads back.
pub(super) fn show_duration(duration: Duration) -> String {
    let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let units = [
        (DAY_MS, "d"),
        (60 * MINUTE_MS, "h"),
        (MINUTE_MS, "m"),
        (1_000, "s"),
        (1, "ms"),
    ];
    let fits = units
        .iter()
        .find(|(unit_ms, _)| ms > 0 && ms.is_multiple_of(*unit_ms));
    fits.map_or_else(
        || "0s".into(),
        |(unit_ms, unit)| format!("{}{unit}", ms / unit_ms),
    )
}

/// The shortest text that [`input::size`] reads back.
pub(super) fn show_size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let fits = units
        .iter()
        .find(|(shift, _)| bytes > 0 && bytes.is_multiple_of(1 << shift));
    fits.map_or_else(
        || format!("{bytes}"),
        |(shift, unit)| format!("{}{unit}", bytes >> shift),
    )
}

/// `always`, `never`, `interval` or `interval(MS)`.
pub(super) fn parse_sync(text: &str) -> Result<SyncPolicy, &'static str> {
    let text = usual_word(text);
    match text.as_str() {
        "always" | "on" => return Ok(SyncPolicy::Always),
        "never" | "off" => return Ok(SyncPolicy::Never),
        "everysec" => return Ok(SyncPolicy::Interval(Duration::from_secs(1))),
        "interval" => return Ok(SyncPolicy::Interval(SYNC_INTERVAL)),
        _ => {}
    }
    let inside = text
        .strip_prefix("interval(")
        .and_then(|rest| rest.strip_suffix(')'));
    let inside = inside.ok_or("not one of these")?.trim();
    let with_unit = || u64::try_from(parse_duration(inside)?.as_millis()).ok();
    let ms = match inside.ends_with(char::is_alphabetic) {
        true => with_unit(),
        false => parse_count(inside),
    };
    let ms = ms.ok_or("not a whole number")?;
    if ms < SYNC_INTERVAL_MS_MIN {
        return Err("too small");
    }
    if ms > SYNC_INTERVAL_MS_MAX {
        return Err("too large");
    }
    Ok(SyncPolicy::Interval(Duration::from_millis(ms)))
}

/// The text that `parse_sync` reads back.
pub fn show_sync(policy: SyncPolicy) -> String {
    match policy {
        SyncPolicy::Always => "always".into(),
        SyncPolicy::Interval(interval) => format!("interval({})", interval.as_millis()),
        SyncPolicy::Never => "never".into(),
    }
}

/// The texts that [`parse_sync`] accepts, for the reference and for errors.
pub(super) fn sync_allowed() -> String {
    let (min, max) = (SYNC_INTERVAL_MS_MIN, SYNC_INTERVAL_MS_MAX);
    let ms = SYNC_INTERVAL.as_millis();
    format!("always | interval | interval(MS), MS from {min} to {max}, default {ms} | never")
}

/// 32 bytes, or their hexadecimal digits.
pub fn parse_key(text: &[u8]) -> Option<MasterKey> {
    text.try_into()
        .or_else(|_| hex::FromHex::from_hex(text))
        .ok()
        .map(MasterKey::new)
}

/// Digits only: no sign, no space, no separator.
pub(super) fn parse_count(text: &str) -> Option<u64> {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    digits.then(|| text.parse().ok()).flatten()
}

/// The socket address of `host:port`. A host name is resolved, and its first IPv4 address is
/// preferred, because the defaults listen on the IPv4 loopback.
pub(super) fn parse_address(text: &str) -> Result<SocketAddr, String> {
    let name = proto::peer::NodeName::parse(text).map_err(|error| error.why.to_owned())?;
    let resolved = name.as_str().to_socket_addrs();
    let addresses: Vec<SocketAddr> = match resolved {
        Ok(addresses) => addresses.collect(),
        Err(error) => return Err(format!("the host name cannot be resolved ({error})")),
    };
    let first_v4 = addresses.iter().find(|address| address.is_ipv4());
    let chosen = first_v4.or(addresses.first()).copied();
    chosen.ok_or_else(|| "the host name has no address".into())
}

/// Time between two syncs for `interval` without a number.
const SYNC_INTERVAL: Duration = Duration::from_millis(100);
const SYNC_INTERVAL_MS_MIN: u64 = 1;
const SYNC_INTERVAL_MS_MAX: u64 = 60_000;

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_rounded_up_to_milliseconds() {
        for (text, ms) in [
            ("0.0505", 51),
            ("1us", 1),
            ("0.0000001s", 1),
            ("0s", 0),
            ("0.1s", 100),
            ("100.1d", 8_648_640_000),
        ] {
            assert_eq!(
                parse_duration(text),
                Some(Duration::from_millis(ms)),
                "{text}"
            );
        }
    }

    #[test]
    fn a_point_among_milliseconds_is_refused() {
        for text in ["1.500ms", "1.000 ms", "2.500msec"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn what_is_shown_is_read_back() {
        for ms in [1, 250, 1_000, 61_000, 3_600_000, 86_400_000 * 30] {
            let duration = Duration::from_millis(ms);
            assert_eq!(parse_duration(&show_duration(duration)), Some(duration));
        }
        for bytes in [1, 1024, 65_495, 64 << 20, 1 << 40] {
            assert_eq!(input::size(&show_size(bytes)), Some(bytes));
        }
    }

    #[test]
    fn an_interval_has_milliseconds() {
        for (text, ms) in [
            ("interval", 100),
            ("interval(1)", 1),
            ("interval(60000)", 60_000),
        ] {
            let interval = SyncPolicy::Interval(Duration::from_millis(ms));
            assert_eq!(parse_sync(text), Ok(interval));
            assert_eq!(parse_sync(&show_sync(interval)), Ok(interval));
        }
        for text in [
            "interval()",
            "interval(0)",
            "interval(60001)",
            "interval(5",
            "interval(0.5)",
        ] {
            assert!(parse_sync(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_host_name_is_resolved_to_ipv4_first() {
        assert_eq!(
            parse_address("localhost:80"),
            Ok("127.0.0.1:80".parse().unwrap())
        );
        assert_eq!(parse_address("[::1]:80"), Ok("[::1]:80".parse().unwrap()));
        assert!(parse_address("127.0.0.1:0").is_err());
    }
}
