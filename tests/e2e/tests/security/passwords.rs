//! Passwords from the environment, and connections whose user changes.

use std::fs;
use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;

use harness::builder::RingBuilder;
use harness::deadline::secs;
use harness::process::{Finished, Process};
use harness::{binaries, http, ports};
use proto::id::Id;

fn run(program: &Path, password: &str, line: &str) -> Finished {
    let args = Vec::from_iter(line.split(' '));
    let process = Process::start_with(program, &args, |command| {
        command.env("CHORDITE_PASSWORD", password);
    });
    process.wait(secs(60))
}

/// The setting for users that are written as `NAME:ROLE:PASSWORD`, with blanks between them.
fn requirepass(users: &str) -> String {
    let users = users.split(' ').map(|user| {
        let (who, password) = user.rsplit_once(':').unwrap();
        format!("{who}:{}", Id::digest(&[password.as_bytes()]))
    });
    format!("requirepass = {}", Vec::from_iter(users).join(", "))
}

/// Regression: the line feed ended the head of the request, and `put` stored an empty value.
#[test]
fn a_line_end_is_no_part_of_a_password() {
    let users = requirepass("default:admin:sésame");
    let node = RingBuilder::new(1)
        .set(&[&users, "local_clients = password"])
        .single();
    let file = node.plan.dir.join("saved").display().to_string();
    let chordite = |password, line: &str| {
        let line = format!("{line} -a {}", node.plan.admin());
        let done = run(&binaries::chordite(), password, &line);
        assert_eq!(done.code, Some(0), "{line}: {done:?}");
        done.stdout
    };
    chordite("sésame\n", "put fruit apple");
    chordite("sésame\r\n", &format!("backup {file}"));
    chordite("sésame\n\n", "del fruit");
    chordite("sésame\n", &format!("restore {file}"));
    assert_eq!(chordite("sésame", "get fruit"), "apple");
    let load = "run --strict --protocol resp --keys 10 --preload --requests 20 --target";
    let done = run(
        &binaries::loadgen(),
        "sésame\n",
        &format!("{load} {}", node.plan.resp()),
    );
    assert_eq!(done.code, Some(0), "{done:?}");
}

#[test]
fn a_password_with_a_control_character_is_never_sent() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let put = format!("put fruit apple -a {}", server.local_addr().unwrap());
    for password in ["secret\nsecond", "secret\rsecond", "secret\x1b"] {
        for (program, line) in [
            (binaries::chordite(), &*put),
            (binaries::loadgen(), "churn --dev 3"),
        ] {
            let Finished { code, stderr, .. } = run(&program, password, line);
            assert_eq!(code, Some(2), "{stderr}");
            assert!(
                stderr.contains("CHORDITE_PASSWORD") && !stderr.contains("secret"),
                "{stderr}"
            );
        }
    }
    server.set_nonblocking(true).unwrap();
    assert_eq!(server.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

struct Connection(BufReader<TcpStream>);

impl Connection {
    fn open(address: SocketAddr, request: &str, answer: &str) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(secs(30))).unwrap();
        let mut connection = Self(BufReader::new(stream));
        connection.expect(request, answer);
        connection
    }

    fn expect(&mut self, request: &str, answer: &str) {
        self.0.get_mut().write_all(request.as_bytes()).unwrap();
        let mut lines = self.0.by_ref().lines().take(200);
        assert!(
            lines.any(|line| line.unwrap() == answer),
            "{request}: no {answer}"
        );
    }

    fn expect_end(self) {
        let rest = Vec::from_iter(self.0.lines().take(200).map(Result::unwrap));
        assert!(
            rest.len() < 200 && !rest.concat().contains("news"),
            "{rest:?}"
        );
    }
}

/// Regression: the connection of a removed user went on to write.
#[test]
fn a_reload_closes_the_connections_that_have_lost_rights_and_no_others() {
    let values = SocketAddr::from(([127, 0, 0, 1], ports::reserve(1)));
    let node = RingBuilder::new(1)
        .set(&[&format!("http_address = {values}"), "requirepass ="])
        .single();
    let plan = &node.plan;
    let reload = |users| {
        let ini = plan.ini().replace("requirepass =", &requirepass(users));
        fs::write(plan.ini_path(), ini).unwrap();
        let reply = http::send(
            plan.admin(),
            "POST /reload",
            "Authorization: Bearer old\r\n\r\n",
        );
        assert_eq!(reply.status, 200, "{reply:?}");
    };
    let connect = |login: &str| {
        let (_, password) = login.split_once(' ').unwrap();
        let watch = format!(
            "GET /kv/k/watch HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {password}\r\n\r\n"
        );
        [
            Connection::open(plan.resp(), &format!("AUTH {login}\r\n"), "+OK"),
            Connection::open(
                plan.cluster(),
                &format!("HELLO 3 AUTH {login}\r\n"),
                "server",
            ),
            Connection::open(
                plan.resp(),
                &format!("AUTH {login}\r\nSUBSCRIBE c\r\n"),
                ":1",
            ),
            Connection::open(values, &watch, "event: absent"),
            Connection::open(plan.admin(), &watch, "event: absent"),
        ]
    };
    let before_any_password = connect("default any");
    reload("default:admin:old default:admin:new removed:write:a lowered:write:b raised:read:c");
    before_any_password
        .into_iter()
        .for_each(Connection::expect_end);

    let lost = ["default old", "removed a", "lowered b"].map(connect);
    let mut kept = ["default new", "raised c"].map(connect);
    let mut anonymous = Connection::open(plan.resp(), "AUTH removed a\r\nRESET\r\n", "+RESET");
    reload("default:admin:new lowered:read:b raised:write:c");
    anonymous.expect(
        "AUTH new\r\nSET k news\r\nPUBLISH c news\r\nPING\r\n",
        "+PONG",
    );
    lost.into_iter().flatten().for_each(Connection::expect_end);
    for [plain, cluster, subscriber, watchers @ ..] in &mut kept {
        plain.expect("GET k\r\n", "news");
        cluster.expect("GET k\r\n", "news");
        subscriber.expect("", "news");
        watchers
            .iter_mut()
            .for_each(|it| it.expect("", "data: news"));
    }
}
