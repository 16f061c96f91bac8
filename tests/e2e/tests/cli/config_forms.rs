//! Configurations as people type them, and as editors and other VoidPhone modules write them.

use std::path::Path;
use std::{env, fs};

use files::config::{Config, Flag, Settings};
use harness::builder::RingBuilder;
use harness::certs::Authority;
use harness::deadline::secs;
use harness::namespace::{self, Switch};
use harness::process::Process;
use harness::serve::Plan;
use harness::{binaries, http, workdir};

#[test]
fn other_spellings_mean_the_same() {
    let dir = workdir::create("forms");
    let home = format!("data_dir = {}/data", env::home_dir().unwrap().display());
    let rows: &[(&str, &[&str])] = &[
        (
            "data_dir = data",
            &[
                "data ; the log",
                "data\t# Ann's",
                "data; log",
                "'data'",
                "\"data\" ; a",
                "“data”",
            ],
        ),
        (&home, &["~/data", "'~/data' # a", "$HOME/data"]),
        (
            "data_dir =",
            &["none", "None ; yet", "off", "''", "; later"],
        ),
        (
            "memory_max = 1073741824",
            &["1gb", "1G", "1 GB", "1Gi", "1024m"],
        ),
        ("memory_max = 1536MiB", &["1.5GiB"]),
        ("stabilize_interval = 500ms", &["0.5s", ".5", "500 MS"]),
        ("repair_delay = 300", &["5min", "5 Minutes"]),
        ("lookup_shortcuts = on", &["yes", "TRUE", "1"]),
        ("lookup_shortcuts = off", &["no", "False", "0"]),
        ("log_level = info", &["INFO"]),
        ("log_level = warn", &["Warning"]),
        ("fsync = always", &["Always", "yes"]),
        ("fsync = interval(1000)", &["everysec", "interval(1s)"]),
        ("bootstrapper =", &["none"]),
        (
            "bootstrapper = a:1, b:2",
            &["\"a:1\", \"b:2\" ; both", "'a:1,b:2'"],
        ),
        (
            "requirepass = HASH",
            &["HASH  -", "HASH *pw.txt", "SHA2-256(stdin)= HASH"],
        ),
        (
            "requirepass = \"ann #1:read:HASH\"",
            &["ann #1:READ:HASH  -"],
        ),
    ];
    let values = |line: &str| Config {
        settings: Settings::new(),
        ..load(&dir, &line.replace("HASH", &"ab".repeat(32))).unwrap()
    };
    for (plain, others) in rows {
        let key = plain.split(' ').next().unwrap().to_uppercase();
        for other in *others {
            assert_eq!(
                values(&format!("[DHT] ; ours\n{key} = {other}")),
                values(plain),
                "{other}"
            );
        }
    }
    for (value, name) in [
        ("'a ; b'", "a ; b"),
        ("c#", "c#"),
        ("ann's ; x", "ann's"),
        ("0", "0"),
        ("./none", "none"),
    ] {
        assert_eq!(
            values(&format!("data_dir = {value}")).data_dir,
            Some(dir.join(name))
        );
    }
}

#[test]
fn doubtful_values_are_refused_unless_a_flag_replaces_them() {
    let dir = workdir::create("forms");
    for line in [
        "bootstrapper = a:1; b:2",
        "data_dir = \"data",
        "data_dir = M\u{fffd}ller",
        "data_dir = $STATE/data",
    ] {
        assert!(
            load(&dir, line)
                .unwrap_err()
                .contains(&format!("node.ini:5: {line}"))
        );
    }
    let config = Config::load(
        Some(&dir.join("node.ini")),
        [],
        &[Flag::named("data_dir", "~/d")],
    );
    assert_eq!(
        config.unwrap().data_dir,
        env::home_dir().map(|home| home.join("d"))
    );
}

#[test]
fn a_folder_that_exists_under_the_whole_name_is_refused_with_the_remedy() {
    let dir = workdir::create("forms");
    for name in ["data ; the log", "~/data", "'data'", "none", "$STATE"] {
        fs::create_dir_all(dir.join(name)).unwrap();
        let error = load(&dir, &format!("data_dir = {name}")).unwrap_err();
        assert!(error.contains("absolute path in double quotes"), "{error}");
        let line = format!("data_dir = \"{}\"", dir.join(name).display());
        assert_eq!(load(&dir, &line).unwrap().data_dir, Some(dir.join(name)));
    }
}

#[test]
fn files_are_read_in_every_encoding() {
    let forms: [fn(&str) -> Vec<u8>; 4] = [
        |text| [b"# M\xfcller\n", text.as_bytes()].concat(),
        |text| format!("\u{feff}{text}").into_bytes(),
        |text| text.replace('\n', "\r").into_bytes(),
        |text| {
            format!("\u{feff}{text}")
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect()
        },
    ];
    let plan = Plan::local("forms");
    for form in forms {
        plan.write(&Authority::create("forms"));
        for name in ["node.ini", "key.pem", "cert.pem", "ca.pem"] {
            let path = plan.dir.join(name);
            fs::write(&path, form(&fs::read_to_string(&path).unwrap())).unwrap();
        }
        let ini = plan.ini_path().display().to_string();
        let check = Process::finish(
            &binaries::chordite(),
            &["serve", "--check", "-c", &ini],
            secs(20),
        );
        assert_eq!((check.code, check.stderr.as_str()), (Some(0), ""));
    }
}

#[test]
fn a_password_is_neither_printed_nor_logged() {
    let node = RingBuilder::new(1).single();
    for line in [
        "requirepass = hunter2",
        "requirepass = ann:read:hunter2",
        "requirepass = #hunter2",
        "requirepass hunter2",
        "requirepass:hunter2==",
        "password = hunter2",
    ] {
        fs::write(node.plan.ini_path(), node.plan.ini() + line).unwrap();
        let reloaded = http::send(node.plan.admin(), "POST /reload", "\r\n").body;
        let flag = Process::finish(
            &binaries::chordite(),
            &["serve", "--check", "--set", line],
            secs(20),
        );
        assert!(
            reloaded.contains("node.ini:") && flag.code == Some(2),
            "{reloaded}"
        );
        assert!(!(reloaded + &flag.stderr).contains("hunter2"), "{line}");
    }
    node.wait_log(&["| sha256sum"]);
    node.wait_log(&["unknown key `password`"]);
    assert!(!node.log().contains("hunter2"));
}

#[test]
fn a_file_of_another_module_starts_a_node() {
    let plan = Plan::local("forms")
        .set("hostkey = host.pem\ndata_file = dht.db\ndata_dir = keys\n[gossip]\ndegree: 3");
    plan.write(&Authority::create("forms"));
    fs::write(plan.ini_path(), plan.ini().split_once('\n').unwrap().1).unwrap();
    let working = workdir::create("working");
    fs::rename(plan.dir.join("key.pem"), working.join("host.pem")).unwrap();
    let ini = plan.ini_path().display().to_string();
    let check = Process::start_with(
        &binaries::chordite(),
        &["serve", "--check", "-c", &ini],
        |command| {
            command.current_dir(&working);
        },
    );
    let said = check.wait(secs(20)).stderr;
    assert!(said.contains("host.pem of the working folder"), "{said}");
    fs::rename(working.join("host.pem"), plan.dir.join("host.pem")).unwrap();
    let mut node = plan.start_with(|command| {
        command.current_dir(&working);
    });
    node.wait_ready();
    node.wait_log(&["warn", "`data_file` has no effect"]);
    assert!(
        node.plan.dir.join("keys").is_dir(),
        "data stays beside the file"
    );
}

#[test]
fn a_difficulty_without_certificates_names_the_line_that_helps() {
    let error = Config::load(None, [], &[Flag::named("difficulty", "3")]).unwrap_err();
    assert!(
        error.to_string().contains("add `admission = work`"),
        "{error}"
    );
    let flags = [
        Flag::named("difficulty", "3"),
        Flag::named("admission", "work"),
    ];
    assert_eq!(Config::load(None, [], &flags).unwrap().work(), Some(3));
}

#[test]
fn two_nodes_of_a_host_need_only_their_own_api_and_peer_addresses() {
    if !namespace::are_available() {
        return;
    }
    let (switch, authority) = (Switch::create(1), Authority::create("forms"));
    let [_first, second] = [0, 1].map(|_| {
        let plan = Plan::local("forms");
        plan.write(&authority);
        let is_kept = |line: &&str| {
            !["admin_", "resp_", "cluster_"]
                .iter()
                .any(|it| line.starts_with(it))
        };
        fs::write(
            plan.ini_path(),
            Vec::from_iter(plan.ini().lines().filter(is_kept)).join("\n"),
        )
        .unwrap();
        let node = plan.start_in(&switch.name(0));
        node.wait_log(&["admin=127.0.0.1:"]);
        switch.inside(0, || node.client().write(&harness::dht::key("k"), b"v"));
        node
    });
    second.wait_log(&["127.0.0.1:7601 is in use", "set admin_address"]);
}

#[test]
fn the_sections_node_and_bootstrap_are_read() {
    let lines = "[node]\np2p_address = 127.0.0.1:1\napi_address = 127.0.0.1:2\n\
                 cleanup_interval = 60\nbootstrap_retry_interval = 5\nmax_bootstrap_retries = 3\n\
                 [bootstrap]\nbootstrap_node_1 = a:1\nbootstrap_node_2 = b:2";
    let config = load(&workdir::create("forms"), lines).unwrap();
    assert_eq!(
        (config.p2p_address.port(), config.api_address.port()),
        (1, 2)
    );
    assert_eq!(
        Vec::from_iter(config.bootstrapper.iter().map(ToString::to_string)),
        ["a:1", "b:2"]
    );
    assert_eq!(config.notes.len(), 3);
}

#[test]
fn all_errors_are_in_one_message() {
    let dir = workdir::create("forms");
    let error = load(
        &dir,
        "colour = red\nshards = 0\nnonsense\nbootstrap_node_1 = a\n[dth]",
    )
    .unwrap_err();
    assert!(
        (5..=9).all(|line| error.contains(&format!("node.ini:{line}:"))),
        "{error}"
    );
    let error = Config::load(None, [], &[Flag::named("write_quorum", "9")])
        .unwrap_err()
        .to_string();
    assert!(
        ["hostkey", "hostcert", "ca_cert", "write_quorum"]
            .iter()
            .all(|key| error.contains(key)),
        "{error}"
    );
    assert!(
        load(&dir, &"x\n".repeat(1000))
            .unwrap_err()
            .ends_with("and more")
    );
}

/// Loads a minimal file that has `lines` from line 5 on.
fn load(dir: &Path, lines: &str) -> Result<Config, String> {
    let file = dir.join("node.ini");
    fs::write(
        &file,
        format!("hostkey = k\n[dht]\nhostcert = c\nca_cert = a\n{lines}\n"),
    )
    .unwrap();
    Config::load(Some(&file), [], &[]).map_err(|error| error.to_string())
}
