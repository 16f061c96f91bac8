//! `chordite backup` and `chordite restore`.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::{fs, thread};

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::pass_through::{Fault, PassThrough};
use harness::process::Process;
use harness::test_slots::Permit;
use harness::volume::{self, Model, Volume};
use harness::{binaries, http, namespace, usage, workdir};
use redis::{Commands as _, Connection};
use rustix::io::Errno;

use crate::expect::expect;
use crate::redis::fill;

#[test]
fn a_backup_has_all_names_values_and_lifetimes_or_fails() {
    let ring = RingBuilder::without_init(3)
        .set(&["replication=1", "write_quorum=1", "shards=2"])
        .dev();
    let (admin, dir) = (ring.nodes[0].admin, workdir::create("backup"));
    let (file, mut client) = (dir.join("ring.backup"), connect(ring.nodes[1].resp));
    store_records(&mut client, 2_000);
    let odd = [
        (vec![], 0),
        (vec![0, 255, 0], 1 << 20),
        (vec![b'n'; 4_096], 1 << 20),
        (vec![b'u'; 5_000], 3),
    ];
    for (name, length) in &odd {
        let () = client.set(name, vec![7_u8; *length]).expect("stored");
    }
    expect_command("backup", &file, admin, 0, "saved 2004 keys");
    expect_command("backup", &file, admin, 2, "--force");
    let () = client.del(name(1)).expect("deleted");
    let () = client
        .mset(&[(name(2), "changed"), ("newer".into(), "stays")])
        .expect("stored");
    for _ in 0..2 {
        expect_command("restore", &file, admin, 1, "own value of 1 key,");
        assert_eq!(client.get(name(2)), Ok("changed".to_owned()));
        assert_eq!(client.exists(name(1)), Ok(true));
    }
    expect_command("restore --replace", &file, admin, 0, "restored 2004 keys");
    check(&mut client, 2_000);
    assert_eq!(client.get("newer"), Ok("stays".to_owned()));

    let (small, lone) = (
        RingBuilder::new(1).set(&["value_max = 64KiB"]).single(),
        RingBuilder::new(1).single(),
    );
    expect_command("restore", &file, small.plan.admin(), 2, "value_max");
    let (mut bytes, damaged) = (fs::read(&file).expect("the backup"), dir.join("damaged"));
    *bytes.iter_mut().nth_back(100).expect("a byte") ^= 1;
    fs::write(&damaged, bytes).expect("the work folder is writable");
    expect_command(
        "restore",
        &damaged,
        lone.plan.admin(),
        6,
        "nothing was restored",
    );
    for node in [&small, &lone] {
        assert_eq!(
            redis::cmd("DBSIZE").query(&mut connect(node.plan.resp())),
            Ok(0)
        );
    }
    for _ in 0..2 {
        expect_command("restore", &file, lone.plan.admin(), 0, "restored 2004 keys");
    }
    let mut client = connect(lone.plan.resp());
    check(&mut client, 2_000);
    for (name, length) in &odd {
        assert!(client.get(name) == Ok(Some(vec![7_u8; *length])));
    }
    assert_eq!(client.keys("nn*"), Ok(vec!["n".repeat(4_096)]));
    assert_eq!(
        client.keys("*").map(|all: Vec<Vec<u8>>| all.len()),
        Ok(2_003)
    );

    ring.kill(2);
    expect_command(
        "backup --retry=0",
        &dir.join("partial"),
        admin,
        5,
        "no host serves slot",
    );
    assert_eq!(fs::read_dir(&dir).expect("the folder").count(), 2);
}

#[test]
fn only_an_admin_takes_backups_and_expired_values_replace_nothing() {
    let hash = hex::encode(proto::id::Id::digest(&[b"secret"]).as_bytes());
    let node = RingBuilder::new(1)
        .set(&[&format!("requirepass = app:write:{hash}")])
        .single();
    let admin = node.plan.admin();
    for request in ["GET /backup", "POST /backup", "POST /restore"] {
        assert_eq!(
            http::send(admin, request, "Authorization: Bearer secret\r\n\r\n").status,
            403
        );
    }
    let (file, mut block) = (node.plan.dir.join("old"), Vec::new());
    data::backup::Entry {
        kind: Default::default(),
        key: proto::key::Key::from_name("k"),
        expiry_ms: 1,
        name: b"",
        value: b"old",
    }
    .write(&mut block);
    let mut writer = fs::File::create(&file)
        .and_then(data::backup::Writer::new)
        .expect("a file");
    writer
        .add(&block)
        .and_then(|()| writer.finish())
        .expect("written");
    http::send(admin, "PUT /kv/k", "Content-Length: 3\r\n\r\nnew");
    expect_command("restore", &file, admin, 0, "restored 0 keys, 1 had expired");
    assert_eq!(http::send(admin, "GET /kv/k", "\r\n").body, "new");
    assert_eq!(http::send(admin, "POST /restore", "\r\n").status, 400);
    // An empty body that is declared as such is no fault.
    let probe = http::send(admin, "POST /restore", "Content-Length: 0\r\n\r\n");
    assert_eq!((probe.status, &*probe.body), (200, "nothing was stored\n"));

    let live = node.plan.dir.join("live");
    expect_command("backup", &live, admin, 0, "saved 1 key");
    expect_command(
        "restore",
        &live,
        storing_nothing(),
        2,
        "give --replace; nothing was restored",
    );
    expect_command(
        "restore --replace",
        &live,
        storing_nothing(),
        5,
        "stored 0 of 1 keys, and 0 had expired",
    );
}

/// The writer begins when the restore has stored its first keys.
#[test]
fn a_restore_replaces_no_value_that_a_client_writes_meanwhile() {
    let node = RingBuilder::new(1).single();
    let (file, admin) = (node.plan.dir.join("file"), node.plan.admin());
    let mut client = connect(node.plan.resp());
    let keys = Vec::from_iter((0..2_000).map(|number| format!("{{one}}{number}")));
    let pairs = Vec::from_iter(keys.iter().map(|key| (key, "old")));
    let () = client.mset(&pairs).expect("stored");
    expect_command("backup", &file, admin, 0, "saved 2000 keys");
    let () = client.del(&keys).expect("deleted");
    let () = client.set(&keys[0], "new").expect("stored");
    thread::scope(|scope| {
        let restore = scope.spawn(|| expect_command("restore", &file, admin, 1, "--replace"));
        while redis::cmd("DBSIZE").query(&mut client) == Ok(1) && !restore.is_finished() {}
        for some in keys.rchunks(20) {
            let pairs = Vec::from_iter(some.iter().map(|key| (key, "new")));
            let () = client.mset(&pairs).expect("stored");
        }
    });
    assert!(client.mget(&keys) == Ok(vec!["new".to_owned(); keys.len()]));
}

/// A server that answers the three requests of a restore like a node of 0.4.0 that gets empty bodies.
fn storing_nothing() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    thread::spawn(move || {
        for stream in listener.incoming().take(3).flatten() {
            let mut reader = BufReader::new(&stream);
            let head = reader
                .by_ref()
                .lines()
                .map_while(Result::ok)
                .take_while(|it| !it.is_empty());
            let length = head
                .filter_map(|it| {
                    it.to_lowercase()
                        .strip_prefix("content-length: ")?
                        .parse()
                        .ok()
                })
                .last();
            reader
                .read_exact(&mut vec![0; length.unwrap_or(0)])
                .expect("the body");
            let head =
                "HTTP/1.0 200 OK\r\nchordite-count: 0\r\nchordite-expired: 0\r\ncontent-length: 15";
            write!(&stream, "{head}\r\n\r\n{{\"value_max\":9}}").expect("sent");
        }
    });
    address
}

#[test]
fn a_backup_from_a_pipe_is_checked_first_also_under_a_read_only_root() {
    let node = RingBuilder::new(1).single();
    let mut client = connect(node.plan.resp());
    // The backup is too large to be kept in memory.
    for key in 0..5_u8 {
        let () = client.set(key, vec![key; 1 << 20]).expect("stored");
    }
    expect_command(
        "backup",
        &node.plan.dir.join("file"),
        node.plan.admin(),
        0,
        "saved 5 keys",
    );
    let mut shell = |script: &str, code, words: &str, keys: u8| {
        let () = client.del(&[0, 1, 2, 3, 4]).expect("deleted");
        let script = script.replace(
            "RESTORE",
            &format!("\"$PROGRAM\" restore - -a {}", node.plan.admin()),
        );
        let shell = Process::start_with(Path::new("sh"), &["-c", &script], |command| {
            command
                .current_dir(&node.plan.dir)
                .env("PROGRAM", binaries::chordite())
                .env_remove("TMPDIR");
        });
        let done = shell.wait(secs(60));
        assert!(
            done.code == Some(code) && format!("{done:?}").contains(words),
            "{done:?}"
        );
        assert_eq!(redis::cmd("DBSIZE").query(&mut client), Ok(keys));
        assert!((0..keys).all(|key| client.get(key) == Ok(vec![key; 1 << 20])));
    };
    shell("cat file | RESTORE", 0, "restored 5 keys", 5);
    shell(
        "cat file | TMPDIR=missing RESTORE --check",
        0,
        "is complete",
        0,
    );
    shell("cat file | TMPDIR=missing RESTORE", 6, "set TMPDIR", 0);
    shell("head -c -1 file | RESTORE", 6, "cut off", 0);
    for input in ["true", "yes"] {
        shell(
            &format!("{input} | RESTORE"),
            6,
            "standard input: it is not a file of",
            0,
        );
    }
    if namespace::are_available() {
        let container = "mount -t tmpfs volume /var && mkdir -p /var/lib/chordite && mount --rbind /tmp /tmp \
                         && mount -o remount,bind,ro /tmp && RESTORE && test -z \"$(ls -A /var/lib/chordite)\"";
        shell(
            &format!("cat file | unshare --mount sh -c '{container}'"),
            0,
            "restored 5 keys",
            5,
        );
    }
}

/// Nothing syncs a redirected output or the copy of an input at its end, so the device shows only the syncs on the way.
#[test]
fn long_files_reach_the_disk_in_portions_while_they_are_written() {
    const VALUES: u8 = 22;
    if volume::is_skipped() {
        return;
    }
    let (volume, node) = (Volume::create(Model::CLOUD), RingBuilder::new(1).single());
    let mut client = connect(node.plan.resp());
    for key in 0..VALUES {
        let () = client.set(key, vec![key; 1 << 20]).expect("stored");
    }
    let written_mib = |script: &str| {
        let before = volume.counts();
        let shell = Process::start_with(Path::new("sh"), &["-c", script], |command| {
            command
                .env("PROGRAM", binaries::chordite())
                .env("ADMIN", node.plan.admin().to_string())
                .env("TMPDIR", volume.path());
        });
        let done = shell.wait(secs(60));
        assert!(
            done.code == Some(0) && format!("{done:?}").contains(&format!("{VALUES} keys")),
            "{done:?}"
        );
        volume.counts().since(before).bytes >> 20
    };
    // A portion has 4 MiB, and a restore keeps as much again in memory.
    let saved = written_mib(r#""$PROGRAM" backup - -a $ADMIN > "$TMPDIR/file""#);
    assert!(saved >= 20, "{saved} MiB");
    let () = client.del(Vec::from_iter(0..VALUES)).expect("deleted");
    let copied = written_mib(r#""$PROGRAM" restore - -a $ADMIN < "$TMPDIR/file""#);
    assert!(copied >= 16, "{copied} MiB");
    assert!((0..VALUES).all(|key| client.get(key) == Ok(vec![key; 1 << 20])));

    // Neither a pipe nor a file on FUSE is synced.
    written_mib(r#""$PROGRAM" backup - -a $ADMIN | "$PROGRAM" restore - --check"#);
    let fuse = PassThrough::create(&workdir::create("backing"));
    fuse.set(Fault::Syncs(Errno::IO));
    let file = fuse.path().join("file");
    written_mib(&format!(
        r#""$PROGRAM" backup - -a $ADMIN > '{}'"#,
        file.display()
    ));
}

#[test]
#[ignore = "long: a million keys"]
fn a_million_keys_go_from_five_nodes_under_load_into_three() {
    const KEYS: usize = 1_000_000;
    let _permit = Permit::whole_machine();
    let (five, file) = (
        RingBuilder::without_init(5).shared().dev(),
        workdir::create("million").join("ring.backup"),
    );
    store_records(&mut connect(five.nodes[0].resp), KEYS);
    let target = five.nodes[1].resp.to_string();
    let mut load = Process::start(
        &binaries::loadgen(),
        &[
            "run",
            "--protocol=resp",
            "-t",
            &target,
            "--puts=0.5",
            "--duration=1h",
        ],
    );
    let saving = expect_command("backup", &file, five.nodes[2].admin, 0, "saved 1");
    assert!(load.status().is_none(), "{}", load.stderr());
    drop((load, five));
    let three = RingBuilder::without_init(3).shared().dev();
    let restoring = expect_command("restore", &file, three.nodes[0].admin, 0, "restored 1");
    check(&mut connect(three.nodes[1].resp), KEYS);
    println!("the tool took {saving} and {restoring} bytes");
    assert!(
        [saving, restoring]
            .iter()
            .all(|bytes| (1..100_000_000).contains(bytes))
    );
}

/// Runs a command, and returns the most memory that it was seen to take.
fn expect_command(command: &str, file: &Path, admin: SocketAddr, code: i32, words: &str) -> u64 {
    let (file, admin) = (file.display().to_string(), admin.to_string());
    let args: Vec<_> = command.split(' ').chain([&file, "-a", &admin]).collect();
    let (mut tool, mut peak) = (Process::start(&binaries::chordite(), &args), 0);
    deadline::until(command, secs(900), || {
        peak = usage::peak_bytes(tool.pid()).unwrap_or(peak);
        tool.status()
    });
    let ended = tool.wait(secs(10));
    expect(&ended, code, &[words]);
    peak
}

pub(super) fn connect(resp: SocketAddr) -> Connection {
    redis::Client::open(format!("redis://{resp}"))
        .and_then(|it| it.get_connection())
        .expect("a connection")
}

fn name(number: usize) -> String {
    match number % 10 {
        0 => format!("{{one slot}}{number}"),
        1 => format!("a name that is longer than a key: {number}"),
        _ => format!("saved:{number}"),
    }
}

/// The value of a key, and its expiry as Redis tells it.
fn record(number: usize) -> (String, i64) {
    (
        format!("{number:0100}"),
        if number.is_multiple_of(3) {
            4_000_000_000_000 + number as i64
        } else {
            -1
        },
    )
}

fn store_records(client: &mut Connection, keys: usize) {
    fill(client, keys, |pipeline, number| {
        let (value, expiry) = record(number);
        pipeline
            .set(name(number), value)
            .arg((expiry > 0).then_some(("PXAT", expiry)));
    });
}

fn check(client: &mut Connection, keys: usize) {
    for first in (0..keys).step_by(1_000) {
        let mut pipe = redis::pipe();
        for number in first..first + 1_000 {
            pipe.get(name(number)).pexpire_time(name(number));
        }
        assert_eq!(
            pipe.query(client),
            Ok((first..first + 1_000).map(record).collect::<Vec<_>>())
        );
    }
}
