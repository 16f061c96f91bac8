//! The user and password of a run.

use std::fmt;

use http_client::password::InClear;
pub(crate) use http_client::password::VARIABLE as PASSWORD_VARIABLE;

use crate::plan::{Plan, Protocol, Target};

#[derive(Clone)]
pub struct Credentials {
    pub(crate) user: Option<String>,
    pub(crate) password: Vec<u8>,
}

impl Credentials {
    /// A protocol without a login ignores the password: the variable may be set for other programs.
    pub fn new(
        protocol: &Protocol,
        user: Option<String>,
        password: Option<Vec<u8>>,
    ) -> Result<Option<Self>, String> {
        let password = password.filter(|password| !password.is_empty());
        match (protocol, &user, password) {
            (Protocol::Resp, _, Some(password))
            | (Protocol::Memcached, Some(_), Some(password)) => Ok(Some(Self { user, password })),
            (_, None, _) => Ok(None),
            (Protocol::Resp | Protocol::Memcached, Some(_), None) => {
                Err(format!("--user needs a password in {PASSWORD_VARIABLE}"))
            }
            (_, Some(_), _) => Err("--user is only for --protocol resp and memcached".to_owned()),
        }
    }
}

/// The rule for the login of a plan; it allows every target if no password would go in the clear.
pub(crate) const fn in_clear(plan: &Plan) -> InClear {
    match plan.credentials.is_some() && plan.tls_ca.is_none() {
        true => plan.in_clear,
        false => InClear::Anywhere,
    }
}

/// The reason why a run does not log in at `target`, if there is one.
pub(crate) fn check(in_clear: InClear, target: &Target) -> Result<(), String> {
    in_clear.check(target.address).map_err(|withheld| {
        format!(
            "{}: {withheld}; give --tls-ca, or --password-in-clear if you trust the network, or unset {PASSWORD_VARIABLE}",
            target.name
        )
    })
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}
