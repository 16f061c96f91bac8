//! Keys on the command line: a name, or with `--hex` the 32 bytes. `proto::key` defines how a name
//! becomes a key.

use clap::Args;
use proto::key::{ALL_DATABASES, KEY_BYTES, Key};
use proto::limits::NAME_BYTES_MAX;

use crate::failure::Failure;

#[derive(Args, Clone, Debug)]
pub(crate) struct KeyArgs {
    /// The key: up to 32 bytes are padded with NUL, longer ones are hashed
    #[arg(value_name = "KEY")]
    text: String,
    /// KEY is the 64 hexadecimal digits of the 32 bytes
    #[arg(long)]
    hex: bool,
    /// The database, as in SELECT of Redis
    #[arg(long, value_name = "N", default_value_t = 0, conflicts_with = "hex",
          value_parser = clap::value_parser!(u8).range(..i64::from(ALL_DATABASES)))]
    db: u8,
}

/// The keys under which the value of a name may be stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Keys {
    /// The key that writes go to.
    pub(crate) current: Key,
    /// The key of a long name in data of format 1. A node cannot
    /// move such a record, because the slot depends on the name, which it does not have.
    pub(crate) former: Option<Key>,
    /// The name, if a node has to be told it in order to list the key.
    pub(crate) name: Option<String>,
}

impl KeyArgs {
    /// The name in a signature. With `--hex` or `--db` it is the name that the key contains, or else the key.
    pub(crate) fn signed_name<'a>(&'a self, keys: &'a Keys) -> &'a [u8] {
        match self.hex || self.db != 0 {
            true => keys.current.name().unwrap_or(keys.current.as_bytes()),
            false => self.text.as_bytes(),
        }
    }

    pub(crate) fn key(&self) -> Result<Keys, Failure> {
        if self.hex {
            parse_hex(&self.text)
        } else {
            in_database(self.db, &self.text)
        }
    }
}

/// The key for a name. An empty name is refused: it is far more often a forgotten argument than the
/// key of 32 NUL bytes, which `--hex` can still name.
pub(crate) fn parse_text(text: &str) -> Result<Keys, Failure> {
    in_database(0, text)
}

fn in_database(database: u8, text: &str) -> Result<Keys, Failure> {
    if text.is_empty() {
        return Err(Failure::usage("the key is empty"));
    }
    let current = Key::in_database(database, text.as_bytes());
    Ok(Keys {
        current,
        name: (current.is_hashed() && text.len() <= NAME_BYTES_MAX).then(|| text.to_owned()),
        former: (database == 0 && text.len() > KEY_BYTES).then(|| Key::from_text(text)),
    })
}

fn parse_hex(text: &str) -> Result<Keys, Failure> {
    let mut bytes = [0; KEY_BYTES];
    match hex::decode_to_slice(text, &mut bytes) {
        Ok(()) => Ok(Keys {
            current: Key::from_bytes(bytes),
            former: None,
            name: None,
        }),
        Err(_) => Err(Failure::usage(format!(
            "`{text}` is not 64 hexadecimal digits"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_a_name_or_its_bytes() {
        let key = |text: &str, hex| {
            KeyArgs {
                db: 0,
                text: text.into(),
                hex,
            }
            .key()
            .map(|keys| keys.current)
        };
        assert_eq!(key("test", false), Ok(Key::from_name("test")));
        assert_eq!(key(&"0a".repeat(32), true), Ok(Key::from_bytes([10; 32])));
        assert!(key("0a", true).is_err() && key("", false).is_err());
    }
}
