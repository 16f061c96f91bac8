//! The users of the Redis protocol and of the HTTP servers.

use hex::FromHex as _;
use proto::id::Id;

/// A user, with the SHA-256 of the password.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct User {
    pub name: String,
    pub role: Role,
    pub password: Id,
}

/// The rights of a user. Each role has those of the roles before it as well.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Role {
    /// Read values.
    Read,
    /// Write and delete values.
    Write,
    /// Run operators' commands.
    Admin,
}

impl Role {
    const NAMED: [(&str, Self); 3] = [
        ("read", Self::Read),
        ("write", Self::Write),
        ("admin", Self::Admin),
    ];

    /// The role's name in the configuration.
    #[must_use]
    pub const fn name(self) -> &'static str {
        Self::NAMED[self as usize].0
    }
}

/// The user of clients that send only a password.
pub const DEFAULT_USER: &str = "default";

impl User {
    /// Reads `HASH` or `NAME:ROLE:HASH`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (name, role, hash) = match text.split(':').collect::<Vec<_>>()[..] {
            [hash] => (DEFAULT_USER, "admin", hash),
            [name, role, hash] if !name.is_empty() => (name, role, hash),
            _ => return Err(NO_HASH.into()),
        };
        let known = Role::NAMED
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(role));
        let (_, role) = known.ok_or("the role is not read, write or admin")?;
        // `sha256sum` and `openssl` print the name of their input beside the hash.
        let words = hash.split_whitespace();
        let before_comment = words.take_while(|word| !word.contains([';', '#']));
        let hashes = before_comment.flat_map(<[u8; 32]>::from_hex);
        let [password] = hashes.collect::<Vec<_>>()[..] else {
            return Err(NO_HASH.into());
        };
        Ok(Self {
            name: name.to_owned(),
            role: *role,
            password: Id::from_bytes(password),
        })
    }
}

const NO_HASH: &str = "not the hash of a password; `printf %s 'PASSWORD' | sha256sum` makes one";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_a_password_or_has_a_name_and_a_role() {
        let hash = Id::digest(&[b"secret"]).to_string();
        let only = User::parse(&hash).expect("a hash alone");
        assert_eq!((only.name.as_str(), only.role), (DEFAULT_USER, Role::Admin));
        let reader = User::parse(&format!("ann:read:{hash}")).expect("a whole user");
        assert_eq!((reader.name.as_str(), reader.role), ("ann", Role::Read));
        assert_eq!(reader.password, only.password);
        for wrong in ["secret", "ann:read", ":read:00", "ann:root:00", "a:b:c:d"] {
            assert!(User::parse(wrong).is_err(), "{wrong}");
        }
    }
}
