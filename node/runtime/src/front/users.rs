//! Checks the passwords of clients of the Redis protocol.

use std::net::IpAddr;
use std::sync::Arc;

use files::config::Config;
pub(super) use files::config::users::{DEFAULT_USER, Role, User};
use proto::id::Id;

pub(super) struct Users(Vec<Arc<User>>);

impl Users {
    pub(super) fn of(config: &Config) -> Self {
        Self(config.requirepass.iter().cloned().map(Arc::new).collect())
    }

    /// Whether no password is set.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The role of a client that has not logged in. Without any password, clients on this host may
    /// do everything.
    pub(super) fn initial_role(&self, is_local: bool) -> Option<Role> {
        (self.0.is_empty() && is_local).then_some(Role::Admin)
    }

    /// Whether clients of this address are refused: other hosts have no access as long as no
    /// password is set.
    pub(super) fn refuses(&self, address: IpAddr) -> bool {
        self.0.is_empty() && !address.to_canonical().is_loopback()
    }

    /// The user with this name, if the password is right.
    pub(super) fn log_in(&self, name: &[u8], password: &[u8]) -> Option<Arc<User>> {
        self.find(name, Id::digest(&[password])).cloned()
    }

    /// The role that a client would get now, if it logged in as it did before a reload.
    pub(super) fn role_now(&self, login: Option<&User>, is_local: bool) -> Option<Role> {
        let user = login.and_then(|it| self.find(it.name.as_bytes(), it.password));
        user.map(|it| it.role).or(self.initial_role(is_local))
    }

    fn find(&self, name: &[u8], password: Id) -> Option<&Arc<User>> {
        let mut users = self.0.iter();
        users.find(|user| user.name.as_bytes() == name && user.password == password)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_password_only_this_host_is_served() {
        let mut users = Users(Vec::new());
        let [own, mapped, other] = ["127.0.0.1", "::ffff:127.0.0.1", "10.0.0.1"]
            .map(|address| address.parse::<IpAddr>().expect("an address"));
        assert_eq!(
            [own, mapped, other].map(|it| users.refuses(it)),
            [false, false, true]
        );
        assert_eq!(
            [true, false].map(|it| users.initial_role(it)),
            [Some(Role::Admin), None]
        );
        users.0.push(Arc::new(User {
            name: "ann".into(),
            role: Role::Read,
            password: Id::digest(&[b"secret"]),
        }));
        assert!(!users.refuses(other) && users.initial_role(true).is_none());
        assert_eq!(
            users.log_in(b"ann", b"secret").map(|it| it.role),
            Some(Role::Read)
        );
        assert_eq!(users.log_in(b"ann", b"other"), None);
        assert_eq!(users.log_in(b"default", b"secret"), None);
    }
}
