//! Decides which requests of a client the HTTP servers answer: by the server that it has reached,
//! its address and its password.

use axum::http::{HeaderMap, HeaderName, Method, StatusCode, header};
use files::config::Config;
use files::config::users::Role;
use proto::id::Id;

use super::Refusal;
use super::own_hosts::OwnHosts;
use crate::admission::rate_limits::Service;

/// The parts of a request that decide its rights.
#[derive(Clone, Copy, Debug)]
pub(super) struct Asked<'a> {
    /// Whether the client runs on this host.
    pub(super) is_local: bool,
    /// Whether the pages for operators are served at `http_address`, where they need a role.
    pub(super) is_guarded: bool,
    pub(super) method: &'a Method,
    pub(super) path: &'a str,
    pub(super) headers: &'a HeaderMap,
}

/// The role with which a request was admitted. A reload may withdraw it.
#[derive(Debug)]
pub(super) struct Grant {
    sender: Sender,
    role: Role,
}

impl Grant {
    pub(super) fn holds(&self, config: &Config) -> bool {
        self.sender.role(config, config.trusts_local_clients) >= Some(self.role)
    }
}

/// The facts about a client from which its role follows.
#[derive(Debug)]
struct Sender {
    service: Service,
    is_local: bool,
    password: Option<Id>,
}

impl Sender {
    fn of(service: Service, asked: &Asked<'_>) -> Self {
        // The client of a proxy on this host may be anywhere.
        let is_passed_on = PROXY_HEADERS
            .iter()
            .any(|it| asked.headers.contains_key(it));
        Self {
            service,
            is_local: asked.is_local && !is_passed_on,
            password: password(asked.headers).map(|it| Id::digest(&[it])),
        }
    }

    /// The greatest role among the users with the client's password. Operators on this host need no
    /// password, if `may_omit_password`.
    fn role(&self, config: &Config, may_omit_password: bool) -> Option<Role> {
        let (users, is_admin) = (&config.requirepass, self.service == Service::Admin);
        match self.password {
            Some(password) if !users.is_empty() => {
                let known = users.iter().filter(|user| user.password == password);
                known.map(|user| user.role).max()
            }
            _ => (may_omit_password && self.is_local && (is_admin || users.is_empty()))
                .then_some(Role::Admin),
        }
    }
}

/// Checks the rights of a client of this service. Returns the grant on which the answer depends.
pub(super) fn check(
    service: Service,
    config: &Config,
    asked: &Asked<'_>,
) -> Result<Option<Grant>, Refusal> {
    let (users, mut sender) = (&config.requirepass, Sender::of(service, asked));
    // The unit of systemd reloads without the password.
    let is_reload = asked.path == "/reload";
    if is_reload && sender.is_local && service == Service::Admin {
        // The operator may already have the password that this reload brings.
        sender
            .password
            .take_if(|it| users.iter().all(|user| user.password != *it));
    }
    let role = sender.role(config, config.trusts_local_clients || is_reload);
    // No page of another site knows a password.
    if sender.password.is_none() || users.is_empty() {
        refuse_other_sites(config, asked)?;
    } else if role.is_none() {
        return Err(unauthorized("no user in `requirepass` has this password"));
    }
    let Some(needed) = needed(asked) else {
        return Ok(None);
    };
    match role {
        // A reload that removes its sender's password is still answered.
        Some(role) if role >= needed => Ok((!is_reload).then_some(Grant { sender, role })),
        Some(role) => Err(forbidden(&format!(
            "this needs the role {}, and the client has the role {}",
            needed.name(),
            role.name()
        ))),
        None if users.is_empty() => Err(forbidden(
            "no password is set, so only clients on this host are served; `requirepass` sets one",
        )),
        None => Err(unauthorized(
            "this needs a password: send it as `Authorization: Bearer PASSWORD`; `chordite` takes \
             it from the variable CHORDITE_PASSWORD",
        )),
    }
}

/// The role that a request needs, if it needs one. A new action needs `admin` without an entry here.
fn needed(asked: &Asked<'_>) -> Option<Role> {
    let is_read = matches!(*asked.method, Method::GET | Method::HEAD);
    match (
        asked.path.starts_with("/kv/") || asked.path == "/keys",
        is_read,
    ) {
        _ if asked.path.starts_with("/backup") => Some(Role::Admin),
        (true, true) => Some(Role::Read),
        (true, false) => Some(Role::Write),
        (false, true) if asked.is_guarded && !OPEN_PAGES.contains(&asked.path) => Some(Role::Read),
        (false, true) => None,
        (false, false) => Some(Role::Admin),
    }
}

/// Refuses requests that a web page of another site may have sent through a browser: those for a
/// name that is not this node's, and every POST from a page. Browsers ask before they send a PUT or
/// a DELETE to another site, and get no permission.
fn refuse_other_sites(config: &Config, asked: &Asked<'_>) -> Result<(), Refusal> {
    if let Some(host) = OwnHosts::of(config).stranger(asked.headers) {
        // Clients recognise this refusal by the name of the setting.
        let why = format!("{host:?} is not a name of this node; `admin_hosts` may add names");
        return Err(forbidden(&why));
    }
    if asked.method == Method::POST && asked.headers.contains_key(header::ORIGIN) {
        return Err(forbidden("a POST must not come from a web page"));
    }
    Ok(())
}

fn password(headers: &HeaderMap) -> Option<&[u8]> {
    let value = headers.get(header::AUTHORIZATION)?.as_bytes();
    let (scheme, password) = value.split_at_checked(SCHEME.len())?;
    let is_bearer = scheme.eq_ignore_ascii_case(SCHEME.as_bytes());
    is_bearer.then(|| password.trim_ascii())
}

fn forbidden(why: &str) -> Refusal {
    Refusal(StatusCode::FORBIDDEN, why.to_owned())
}

fn unauthorized(why: &str) -> Refusal {
    Refusal(StatusCode::UNAUTHORIZED, why.to_owned())
}

/// These pages tell nothing about a ring.
const OPEN_PAGES: [&str; 3] = ["/", "/livez", "/openapi.json"];

const SCHEME: &str = "Bearer ";

/// Headers that proxies add to requests that they pass on.
const PROXY_HEADERS: [HeaderName; 3] = [
    header::FORWARDED,
    header::VIA,
    HeaderName::from_static("x-forwarded-for"),
];

#[cfg(test)]
mod tests {
    use files::config::users::User;

    use super::*;

    /// The status of a refusal, or 200. `asked` is a method and a path, and `sent` are headers.
    fn status(
        service: Service,
        config: &Config,
        is_local: bool,
        asked: &(Method, &str),
        sent: &[(&str, &str)],
    ) -> u16 {
        let mut headers = HeaderMap::new();
        for (name, value) in sent {
            let name = HeaderName::from_bytes(name.as_bytes()).expect("a name");
            headers.insert(name, value.parse().expect("a value"));
        }
        let asked = Asked {
            is_local,
            is_guarded: false,
            method: &asked.0,
            path: asked.1,
            headers: &headers,
        };
        let refused = check(service, config, &asked).err();
        refused.map_or(200, |Refusal(status, _)| status.as_u16())
    }

    fn with_users() -> Config {
        let user = |name: &str, role, password: &[u8]| User {
            name: name.into(),
            role,
            password: Id::digest(&[password]),
        };
        let mut config = Config::defaults();
        config.requirepass = vec![
            user("ann", Role::Read, b"one"),
            user("bob", Role::Write, b"two"),
            user("eve", Role::Admin, b"three"),
        ];
        config
    }

    const OWN: bool = true;
    const OTHER: bool = false;

    #[test]
    fn without_a_password_values_are_for_this_host() {
        let config = Config::defaults();
        let put = &(Method::PUT, "/kv/fruit");
        let status = |service, from, asked| status(service, &config, from, asked, &[]);
        assert_eq!(status(Service::Http, OWN, put), 200);
        assert_eq!(status(Service::Http, OTHER, put), 403);
        assert_eq!(
            status(Service::Http, OTHER, &(Method::GET, "/kv/fruit")),
            403
        );
        assert_eq!(status(Service::Admin, OWN, put), 200);
        assert_eq!(status(Service::Admin, OTHER, put), 403);
        assert_eq!(status(Service::Admin, OTHER, &(Method::GET, "/keys")), 403);
        assert_eq!(
            status(Service::Admin, OTHER, &(Method::GET, "/metrics")),
            200
        );
        assert_eq!(
            status(Service::Admin, OTHER, &(Method::POST, "/leave")),
            403
        );
        assert_eq!(status(Service::Admin, OWN, &(Method::POST, "/leave")), 200);
    }

    #[test]
    fn the_clients_of_a_proxy_are_not_on_this_host() {
        let config = Config::defaults();
        let leave = (Method::POST, "/leave");
        for header in ["forwarded", "via", "x-forwarded-for"] {
            let sent = [(header, "192.0.2.1")];
            let refused = status(Service::Admin, &config, OWN, &leave, &sent);
            assert_eq!(refused, 403, "{header}");
        }
    }

    #[test]
    fn a_password_that_no_node_needs_does_no_harm() {
        let config = Config::defaults();
        let sent = [("authorization", "Bearer needless")];
        for (is_local, wanted) in [(OWN, 200), (OTHER, 403)] {
            let asked = (Method::GET, "/kv/fruit");
            let got = status(Service::Http, &config, is_local, &asked, &sent);
            assert_eq!(got, wanted);
        }
    }

    #[test]
    fn with_passwords_each_client_has_the_rights_of_its_role() {
        let config = with_users();
        let rows = [
            ("Bearer one", [200, 403, 403]),
            ("bearer  two", [200, 200, 403]),
            ("Bearer three", [200, 200, 200]),
            ("Bearer four", [401; 3]),
            ("Basic b25l", [401; 3]),
        ];
        for (sent, wanted) in rows {
            let asked = [
                (Method::GET, "/kv/fruit"),
                (Method::POST, "/kv/fruit"),
                (Method::POST, "/repair"),
            ];
            let sent = [("authorization", sent)];
            for service in [Service::Admin, Service::Http] {
                let got = asked.each_ref();
                let got = got.map(|asked| status(service, &config, OTHER, asked, &sent));
                assert_eq!(got, wanted, "{service:?} {sent:?}");
            }
        }
        let status =
            |service, from, path| status(service, &config, from, &(Method::GET, path), &[]);
        assert_eq!(status(Service::Http, OWN, "/kv/fruit"), 401);
        assert_eq!(status(Service::Admin, OWN, "/kv/fruit"), 200);
        assert_eq!(status(Service::Admin, OTHER, "/kv/fruit"), 401);
        assert_eq!(status(Service::Admin, OTHER, "/metrics"), 200);
    }

    #[test]
    fn web_pages_of_other_sites_are_refused_without_a_password() {
        let config = with_users();
        let post = &(Method::POST, "/kv/fruit");
        let origin = ("origin", "http://evil.example");
        let status = |asked, sent: &[_]| status(Service::Admin, &config, OWN, asked, sent);
        assert_eq!(status(post, &[origin]), 403);
        assert_eq!(
            status(post, &[origin, ("authorization", "Bearer two")]),
            200
        );
        let rebound = ("host", "evil.example:7601");
        assert_eq!(status(&(Method::GET, "/kv/fruit"), &[rebound]), 403);
    }
}
