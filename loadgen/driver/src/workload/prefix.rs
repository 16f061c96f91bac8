//! Keys that are text, for a ring whose applications may meet them in a scan.

use std::str::FromStr;

use proto::key::{KEY_BYTES, Key};

/// The value of `--key-prefix`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyPrefix(String);

impl KeyPrefix {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The prefix, followed by the first word of a default key in letters and digits. Such a name fills
    /// the whole key, so it is the same key in every protocol.
    pub(crate) fn spell(&self, key: &Key) -> Key {
        let word = key.as_bytes().first_chunk().expect("a key has four words");
        let (mut number, mut bytes) = (u64::from_le_bytes(*word), [0; KEY_BYTES]);
        let (prefix, digits) = bytes.split_at_mut(self.0.len());
        prefix.copy_from_slice(self.0.as_bytes());
        for digit in digits.iter_mut().rev() {
            *digit = DIGITS[(number % DIGITS.len() as u64) as usize];
            number /= DIGITS.len() as u64;
        }
        Key::from_bytes(bytes)
    }
}

impl FromStr for KeyPrefix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if !(1..=PREFIX_BYTES_MAX).contains(&text.len()) {
            return Err(format!(
                "it has {} bytes: give 1 to {PREFIX_BYTES_MAX}",
                text.len()
            ));
        }
        // Memcached and inline commands cannot carry these.
        if text
            .contains(|it: char| it.is_whitespace() || it.is_control() || matches!(it, '"' | '\''))
        {
            return Err("leave out spaces, quotes and control characters".to_owned());
        }
        Ok(Self(text.to_owned()))
    }
}

const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const PREFIX_BYTES_MAX: usize = 21;

const _: () = assert!(
    (DIGITS.len() as u128).pow((KEY_BYTES - PREFIX_BYTES_MAX) as u32) > u64::MAX as u128,
    "different keys get different names"
);

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::workload::keyspace::key;

    #[test]
    fn each_key_and_data_seed_has_its_own_text() {
        for text in ["l", "größe/{x}:", "twenty-one-bytes-long"] {
            let prefix: KeyPrefix = text.parse().unwrap();
            let keys = BTreeSet::from_iter((0..2_000).map(|it| prefix.spell(&key(it % 2, it / 2))));
            assert_eq!(keys.len(), 2_000);
            for key in keys {
                let name = str::from_utf8(key.as_bytes()).unwrap();
                assert!(name.starts_with(text) && Key::from_name(name) == key);
            }
        }
        for text in ["", "a b", "a\r\n", "'", "twenty-two-bytes-long:"] {
            assert!(text.parse::<KeyPrefix>().is_err(), "{text}");
        }
    }
}
