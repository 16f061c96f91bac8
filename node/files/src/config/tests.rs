//! Tests of whole configurations: layers, wrong lines and their errors.

use super::*;

const MINIMAL: &str = "hostkey = key.pem\n[dht]\nhostcert = cert.pem\nca_cert = ca.pem\n";

fn load(text: &str, environment: &[(&str, &str)], flags: &[Flag]) -> Result<Config, ConfigError> {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("node.ini");
    std::fs::write(&file, text).unwrap();
    let owned = environment.iter().map(|(k, v)| ((*k).into(), (*v).into()));
    Config::load(Some(&file), owned, flags)
}

/// The error of `text` as one line, without the folder of the file.
fn error(text: &str, environment: &[(&str, &str)], flags: &[Flag]) -> String {
    let error = load(text, environment, flags).expect_err(text).to_string();
    match (error.find("/"), error.find("node.ini")) {
        (Some(folder), Some(file)) if folder < file => {
            format!("{}{}", &error[..folder], &error[file..])
        }
        _ => error,
    }
}

#[test]
fn the_rules_of_doubt_follow_the_settings_and_the_data_folder() {
    let rules = |lines: &str| {
        load(&format!("{MINIMAL}{lines}"), &[], &[])
            .unwrap()
            .doubt_rules()
    };
    assert_eq!(rules("data_dir = none"), DoubtRules::standard(false));
    assert_eq!(rules("minority = serve"), DoubtRules::standard(true));
    assert_eq!(
        rules("data_dir = none\ngive_up_after = never"),
        DoubtRules::standard(true)
    );
    let wanted = DoubtRules {
        doubt_wait: None,
        give_up_after: Some(Duration::from_secs(300)),
        needs_majority: true,
    };
    assert_eq!(
        rules("data_dir = d\ndoubt_wait = Never\ngive_up_after = 5m\nminority = refuse"),
        wanted
    );
}

#[test]
fn reads_are_confirmed_only_with_refuse() {
    let refuse = format!("{MINIMAL}data_dir = d\nminority = refuse\n");
    for (text, reads) in [
        (MINIMAL.to_owned(), Reads::Confirmed),
        (format!("{MINIMAL}minority = serve"), Reads::Local),
        (refuse.clone(), Reads::Confirmed),
        (refuse.clone() + "reads = confirmed", Reads::Confirmed),
        (refuse.clone() + "reads = Leased", Reads::Leased),
        (refuse + "reads = Local", Reads::Local),
    ] {
        assert_eq!(load(&text, &[], &[]).unwrap().reads, reads, "{text}");
    }
    let error = error(
        &format!("{MINIMAL}minority = serve\nreads = confirmed"),
        &[],
        &[],
    );
    assert!(error.contains("set minority = refuse"), "{error}");
}

#[test]
fn settings_of_doubt_that_cannot_work_are_refused() {
    let three = "bootstrapper = 127.0.0.1:7501, 127.0.0.1:1, 127.0.0.1:2";
    for (lines, wanted) in [
        ("minority = refuse\ndata_dir = none", "needs a data folder"),
        ("bootstrap_expect = 1", "must be at least 2"),
        ("bootstrap_expect = 4", "must be at most 3"),
    ] {
        let error = error(&format!("{MINIMAL}{three}\n{lines}"), &[], &[]);
        assert!(error.contains(wanted), "{error}");
    }
}

#[test]
fn a_new_node_takes_no_more_places_than_the_ring_allows() {
    for (line, places) in [("", 32), ("virtual_nodes_max = 8", 8)] {
        let config = load(&format!("{MINIMAL}{line}"), &[], &[]).unwrap();
        assert_eq!(config.virtual_nodes, places);
        assert!(config.renewed(&config).unwrap().waiting.is_empty());
    }
}

#[test]
fn defaults_are_those_of_the_table() {
    let config = Config::defaults();
    assert_eq!(config.api_address.to_string(), "127.0.0.1:7401");
    let counts = (config.replication, config.write_quorum, config.successors);
    assert_eq!(counts, (3, 2, 16));
    assert_eq!(config.advertise.as_str(), "127.0.0.1:7501");
    assert_eq!(config.data_dir, Some("data-7501".into()));
    assert!((1..=64).contains(&config.shards));
}

#[test]
fn every_layer_goes_above_the_one_before() {
    let text = format!("{MINIMAL}successors = 4\nreplication = 4\nshards = 4\n");
    let environment = [("CHORDITE_REPLICATION", "5"), ("CHORDITE_SHARDS", "5")];
    let flags = [Flag::set("shards=6").unwrap()];
    let config = load(&text, &environment, &flags).unwrap();
    let layers = (config.successors, config.replication, config.shards);
    assert_eq!(layers, (4, 5, 6));
}

#[test]
fn a_default_port_of_redis_gives_way_to_any_setting() {
    let defaults = Config::defaults();
    for address in [defaults.resp_address, defaults.cluster_address] {
        let flags = ["resp", "cluster", "http"]
            .map(|key| Flag::set(&format!("{key}_address={address}")).unwrap());
        for one in flags.chunks(1) {
            load(MINIMAL, &[], one).unwrap();
        }
        for two in flags.windows(2) {
            assert!(error(MINIMAL, &[], two).contains("must differ"));
        }
    }
}

#[test]
fn a_hash_in_a_comment_is_no_password() {
    let hash = "ab".repeat(32);
    for start in [
        "newpass ; was ",
        "newpass #was ",
        "# ",
        "newpass ; ann:read:",
        "# ann:read:",
    ] {
        let said = error(&format!("{MINIMAL}requirepass = {start}{hash}"), &[], &[]);
        assert!(said.contains("not the hash of a password"), "{said}");
        assert!(!said.contains("newpass") && !said.contains(&hash), "{said}");
    }
}

#[test]
fn a_shared_windows_file_is_read() {
    let text = "\u{feff}hostkey = \"/k/key.pem\"\r\n[gossip]\r\ncache_size = 50\r\n[dht]\r\n\
                ; ours\r\nhostcert = sub/cert.pem\r\nca_cert = a.pem, /b.pem\r\n\
                bootstrapper = one.example.org:7501, [::1]:7502\r\nttl_max = 90d\r\n\
                memory_max = 64MiB\r\n[onion]\r\nhostkey = x\r\n";
    let config = load(text, &[], &[]).unwrap();
    assert_eq!(config.hostkey, PathBuf::from("/k/key.pem"));
    assert!(config.hostcert.is_absolute() && config.hostcert.ends_with("sub/cert.pem"));
    assert_eq!(config.ca_cert[1], PathBuf::from("/b.pem"));
    assert_eq!(config.bootstrapper[1].as_str(), "[::1]:7502");
    assert_eq!(config.ttl_max, Duration::from_secs(90 * 86_400));
    assert_eq!(config.memory_max, 64 << 20);
}

#[test]
fn only_lists_of_paths_are_split_at_commas() {
    let text = "hostkey = a,b.pem\n[dht]\nhostcert = c, d.pem\nca_cert = e.pem, f.pem\n\
                data_dir = g,h\n";
    let config = load(text, &[], &[]).unwrap();
    assert!(config.hostkey.ends_with("a,b.pem"), "{:?}", config.hostkey);
    assert!(config.hostcert.ends_with("c, d.pem"));
    assert!(config.data_dir.unwrap().ends_with("g,h"));
    assert_eq!(config.ca_cert.len(), 2);
    assert!(config.ca_cert.iter().all(|path| path.is_absolute()));
}

#[test]
fn the_own_name_follows_the_address_and_may_be_a_bootstrapper() {
    let text = format!("{MINIMAL}p2p_address = localhost:9\nbootstrapper = localhost:9\n");
    let config = load(&text, &[], &[]).unwrap();
    assert_eq!(config.advertise.as_str(), "localhost:9");
    assert_eq!(config.bootstrapper, [config.advertise]);
}

#[test]
fn foreign_variables_of_our_prefix_are_passed_over() {
    let environment = [("CHORDITE_SERVICE_HOST", "x"), ("CHORDITE_PORT", "y")];
    assert!(load(MINIMAL, &environment, &[]).is_ok());
}

/// Each row is a wrong line and its error. The line is appended to the minimal file, as line 5;
/// the error is given without its beginning `node.ini:5: `.
const WRONG_LINES: &[(&str, &str)] = &[
    (
        "nonsense",
        "the line is neither `key = value` nor `[section]` nor a comment",
    ),
    ("[dth]", "unknown section [dth]; did you mean [dht]?"),
    (
        "[colours]",
        "unknown section [colours]; this node has [dht] and [rate_limiter]",
    ),
    (
        "[securty]",
        "unknown section [securty]; did you mean [security]?",
    ),
    (
        "requests_per_second = 5",
        "`requests_per_second` belongs in section [rate_limiter]",
    ),
    (
        "admin_hosts = a, b:1",
        "admin_hosts = a, b:1: the host is no IPv4 address, [IPv6] address or DNS name; \
         allowed: a host name without a port, or several separated by commas, or blank",
    ),
    (
        "replicaton = 3",
        "unknown key `replicaton`; did you mean `replication`?",
    ),
    (
        "colour = red",
        "unknown key `colour`; `chordite serve --help-config` lists all keys",
    ),
    (
        "hostkey = b.pem",
        "`hostkey` is set a second time; the first is on line 1",
    ),
    (
        "ca_cert = b.pem",
        "`ca_cert` is set a second time; the first is on line 4",
    ),
    (
        "resp_address = here",
        "resp_address = here: there is no port; allowed: ADDRESS:PORT, [IPv6]:PORT or \
         HOST:PORT, port 1 to 65535",
    ),
    (
        "cluster_address = here",
        "cluster_address = here: there is no port; allowed: ADDRESS:PORT, [IPv6]:PORT or \
         HOST:PORT, port 1 to 65535",
    ),
    (
        "p2p_address = 127.0.0.1:0",
        "p2p_address = 127.0.0.1:0: the port is not a number from 1 to 65535; allowed: \
         ADDRESS:PORT, [IPv6]:PORT or HOST:PORT, port 1 to 65535",
    ),
    (
        "admin_address = ::1:80",
        "admin_address = ::1:80: the host is no IPv4 address, [IPv6] address or DNS name; \
         allowed: ADDRESS:PORT, [IPv6]:PORT or HOST:PORT, port 1 to 65535",
    ),
    (
        "http_address = here",
        "http_address = here: there is no port; allowed: ADDRESS:PORT, [IPv6]:PORT or \
         HOST:PORT, port 1 to 65535, or blank",
    ),
    (
        "advertise = a b:1",
        "advertise = a b:1: the host is no IPv4 address, [IPv6] address or DNS name; allowed: \
         HOST:PORT, port 1 to 65535, or blank",
    ),
    (
        "bootstrapper = a:1, b",
        "bootstrapper = a:1, b: there is no port; allowed: HOST:PORT, or several separated by \
         commas, or blank",
    ),
    (
        "ring = my ring",
        "ring = my ring: not a valid ring name; allowed: 1 to 64 letters, digits, `-`, `_` and \
         `.`",
    ),
    (
        "threads = 65",
        "threads = 65: too large; allowed: `cores` or a whole number from 1 to 64",
    ),
    (
        "shards = 65",
        "shards = 65: too large; allowed: `auto`, `cores` or a whole number from 1 to 64",
    ),
    (
        "replication = 0",
        "replication = 0: too small; allowed: a whole number from 1 to 16",
    ),
    (
        "balancing = on",
        "balancing = on: not one of these; allowed: fill | off | spare | rotate",
    ),
    (
        "visits = few",
        "visits = few: not one of these; allowed: off | on",
    ),
    (
        "proximity = near",
        "proximity = near: not one of these; allowed: off | on",
    ),
    (
        "lookup_shortcuts = maybe ; or not",
        "lookup_shortcuts = maybe: not one of these; allowed: off | on",
    ),
    (
        "admission = all",
        "admission = all: not one of these; allowed: authority | work",
    ),
    (
        "difficulty = 11",
        "difficulty = 11: too large; allowed: a whole number from 1 to 10",
    ),
    (
        "encryption_key = #short",
        "encryption_key = (not shown): not a key (6 bytes); allowed: 32 bytes or 64 hexadecimal digits, or blank",
    ),
    (
        "encryption_previous_key = short",
        "encryption_previous_key = (not shown): not a key (5 bytes); allowed: 32 bytes or 64 hexadecimal digits, or blank",
    ),
    (
        "eviction = lfu",
        "eviction = lfu: not one of these; allowed: none | allkeys-lru | volatile-lru | volatile-ttl",
    ),
    (
        "flush = 1",
        "flush = 1: not one of these; allowed: refuse | allow",
    ),
    (
        "cross_slot_multi = 1",
        "cross_slot_multi = 1: not one of these; allowed: split | refuse",
    ),
    (
        "slowlog_after = 10000",
        "slowlog_after = 10000: too large; allowed: a duration from 0s to 5m (units ms, s, m, h, d; plain numbers are seconds)",
    ),
    (
        "routing = pastry",
        "routing = pastry: not one of these; allowed: chord | kademlia",
    ),
    (
        "kademlia_k = 0",
        "kademlia_k = 0: too small; allowed: a whole number from 1 to 64",
    ),
    (
        "kademlia_alpha = 0",
        "kademlia_alpha = 0: too small; allowed: a whole number from 1 to 16",
    ),
    (
        "kademlia_links = 0",
        "kademlia_links = 0: too small; allowed: a whole number from 1 to 4096",
    ),
    (
        "kademlia_refresh = 0",
        "kademlia_refresh = 0: too small; allowed: a duration from 1s to 1d (units ms, s, m, h, d; plain numbers are seconds)",
    ),
    (
        "delay = 40",
        "delay = 40: too large; allowed: a duration from 0s to 500ms (units ms, s, m, h, d; plain numbers are seconds)",
    ),
    (
        "delay_jitter = 1",
        "delay_jitter = 1: too large; allowed: a duration from 0s to 250ms (units ms, s, m, h, d; plain numbers are seconds)",
    ),
    (
        "round_trips = a:1",
        "round_trips = a:1: a name has no time; allowed: HOST:PORT=TIME up to 1s, or several separated by commas, or blank",
    ),
    (
        "local_clients = maybe",
        "local_clients = maybe: not one of these; allowed: trusted | password",
    ),
    (
        "write_quorum = two",
        "write_quorum = two: not a whole number; allowed: a whole number from 1 to 16",
    ),
    (
        "write_quorum_min = 3",
        "write_quorum_min = 3: must be at most write_quorum = 2 (default)",
    ),
    (
        "zone = east 1",
        "zone = east 1: not a name of a zone; allowed: up to 32 letters, digits, `-`, `_` and \
         `.`",
    ),
    (
        "requirepass = secret",
        "requirepass = (not shown): not the hash of a password; \
         `printf %s 'PASSWORD' | sha256sum` makes one; \
         allowed: HASH or NAME:ROLE:HASH, or several separated by commas, or blank; HASH is the \
         SHA-256 of a password and ROLE is read, write or admin",
    ),
    (
        "repair_delay = soon",
        "repair_delay = soon: not a duration; allowed: a duration from 0s to 1d (units ms, s, \
         m, h, d; plain numbers are seconds)",
    ),
    (
        "repair_rate = 1KiB",
        "repair_rate = 1KiB: too small; allowed: a size from 1MiB to 1TiB (units KiB, MiB, \
         GiB, TiB; plain numbers are bytes)",
    ),
    (
        "successors = 65",
        "successors = 65: too large; allowed: a whole number from 1 to 64",
    ),
    (
        "reads = yes",
        "reads = yes: not one of these; allowed: auto | leased | confirmed | local",
    ),
    (
        "minority = yes",
        "minority = yes: not one of these; allowed: serve | refuse",
    ),
    (
        "bootstrap_expect = 0",
        "bootstrap_expect = 0: too small; allowed: `all`, `never`, `now` or a whole number from 1 to 255",
    ),
    (
        "doubt_wait = off",
        "doubt_wait = off: not a duration; allowed: `never` or a duration up to 365d (units ms, \
         s, m, h, d; plain numbers are seconds)",
    ),
    (
        "give_up_after = 366d",
        "give_up_after = 366d: too large; allowed: `auto`, `never` or a duration up to 365d \
         (units ms, s, m, h, d; plain numbers are seconds)",
    ),
    (
        "virtual_nodes = -1",
        "virtual_nodes = -1: not a whole number; allowed: `auto` or a whole number from 1 to 256",
    ),
    (
        "virtual_nodes_max = 257",
        "virtual_nodes_max = 257: too large; allowed: a whole number from 1 to 256",
    ),
    (
        "finger_bits = 3",
        "finger_bits = 3: not one of these; allowed: 1 | 2 | 4 | 8",
    ),
    (
        "stabilize_interval = 5ms",
        "stabilize_interval = 5ms: too small; allowed: a duration from 10ms to 10m (units ms, \
         s, m, h, d; plain numbers are seconds)",
    ),
    (
        "request_deadline = soon",
        "request_deadline = soon: not a duration; allowed: a duration from 50ms to 5m (units \
         ms, s, m, h, d; plain numbers are seconds)",
    ),
    (
        "reach_timeout = 0",
        "reach_timeout = 0: too small; allowed: a duration from 50ms to 1m (units ms, s, m, h, \
         d; plain numbers are seconds)",
    ),
    (
        "script_time_max = 200",
        "script_time_max = 200: too large; allowed: a duration from 1ms to 30s (units ms, s, m, h, \
         d; plain numbers are seconds)",
    ),
    (
        "compare_interval = 0",
        "compare_interval = 0: too small; allowed: a duration from 1s to 1d (units ms, s, m, \
         h, d; plain numbers are seconds)",
    ),
    (
        "tombstone_age = 0",
        "tombstone_age = 0: too small; allowed: a duration from 1s to 3650d (units ms, s, m, \
         h, d; plain numbers are seconds)",
    ),
    (
        "ttl_default = 0",
        "ttl_default = 0: too small; allowed: a duration from 1s to 3650d (units ms, s, m, h, \
         d; plain numbers are seconds)",
    ),
    (
        "value_max = 17MiB",
        "value_max = 17MiB: too large; allowed: a size from 1 byte to 16MiB (units KiB, MiB, GiB, \
         TiB; plain numbers are bytes)",
    ),
    (
        "memory_max = 1,5GB",
        "memory_max = 1,5GB: not a size; allowed: a size from 64KiB to 16TiB (units KiB, MiB, \
         GiB, TiB; plain numbers are bytes)",
    ),
    (
        "requests_max = 10",
        "requests_max = 10: too small; allowed: a whole number from 64 to 32768",
    ),
    (
        "buffers_max = 1MiB",
        "buffers_max = 1MiB: too small; allowed: a size from 16MiB to 16TiB (units KiB, MiB, \
         GiB, TiB; plain numbers are bytes)",
    ),
    (
        "fsync = maybe",
        "fsync = maybe: not one of these; allowed: always | interval | interval(MS), MS from 1 \
         to 60000, default 100 | never",
    ),
    (
        "fsync = interval(0)",
        "fsync = interval(0): too small; allowed: always | interval | interval(MS), MS from 1 \
         to 60000, default 100 | never",
    ),
    (
        "segment_bytes = 300000",
        "segment_bytes = 300000: not a valid multiple; allowed: a size from 256KiB to 256MiB, \
         a multiple of 4KiB (units KiB, MiB, GiB, TiB; plain numbers are bytes)",
    ),
    (
        "segment_bytes = 1GiB",
        "segment_bytes = 1GiB: too large; allowed: a size from 256KiB to 256MiB, a multiple of \
         4KiB (units KiB, MiB, GiB, TiB; plain numbers are bytes)",
    ),
    (
        "wal_space_percent = 100",
        "wal_space_percent = 100: too small; allowed: a whole number from 150 to 1000",
    ),
    (
        "io_driver = iouring",
        "io_driver = iouring: not one of these; allowed: auto | io_uring | epoll",
    ),
    (
        "busy_poll_us = 1ms",
        "busy_poll_us = 1ms: not a whole number; allowed: a whole number from 0 to 1000000",
    ),
    (
        "log_level = loud",
        "log_level = loud: not one of these; allowed: error | warn | info | debug | trace",
    ),
    (
        "log_format = xml",
        "log_format = xml: not one of these; allowed: text | json",
    ),
    (
        "write_quorum = 4",
        "write_quorum = 4: must be at most replication = 3 (default)",
    ),
    (
        "successors = 1",
        "replication = 3: must be at most successors = 1 + 1 (node.ini:5)",
    ),
    (
        "virtual_nodes = 65",
        "virtual_nodes = 65: must be at most virtual_nodes_max = 64 (default)",
    ),
    (
        "ttl_min = 13h",
        "ttl_min = 13h: must be at most ttl_default = 12h (default)",
    ),
    (
        "ttl_max = 1h",
        "ttl_default = 12h: must be at most ttl_max = 1h (node.ini:5)",
    ),
    (
        "memory_max = 64KiB\nshards = 2",
        "memory_max = 64KiB: each of 2 shards gets 32KiB, which must be above 64KiB + \
         value_max = 1MiB (default)",
    ),
    (
        "segment_bytes = 1MiB\ndata_dir = /data\nvalue_max = 1MiB",
        "segment_bytes = 1MiB: must be at least value_max + 12KiB = 1036KiB (node.ini:7)",
    ),
    (
        "api_address = 127.0.0.1:7501",
        "api_address = 127.0.0.1:7501: must differ from p2p_address = 127.0.0.1:7501 (default)",
    ),
    (
        "p2p_address = 0.0.0.0:7501",
        "p2p_address = 0.0.0.0:7501: other nodes cannot connect to this address; set \
         `advertise` to HOST:PORT",
    ),
];

#[test]
fn every_wrong_line_is_one_error_with_file_and_line() {
    for (line, want) in WRONG_LINES {
        let found = error(&format!("{MINIMAL}{line}\n"), &[], &[]);
        let folder_off = |text: &str| match text.find("(/") {
            Some(at) => format!("{}({}", &text[..at], &text[text.rfind('/').unwrap() + 1..]),
            None => text.to_owned(),
        };
        assert_eq!(folder_off(&found), format!("node.ini:5: {want}"), "{line}");
        assert!(!found.contains('\n'));
    }
}

#[test]
fn every_ranged_key_has_a_row_among_the_wrong_lines() {
    let unranged = [
        "hostkey",
        "hostcert",
        "ca_cert",
        "client_cert",
        "client_key",
        "client_ca",
        "data_dir",
        "log_file",
        "partition_file",
        "encryption_key_file",
        "encryption_previous_key_file",
    ];
    for key in keys::KEYS.iter() {
        let is_limit = key.section == keys::Section::RateLimiter;
        let is_free = is_limit || unranged.contains(&key.name);
        let mut rows = WRONG_LINES.iter();
        let has_row = rows.any(|(line, _)| line.starts_with(key.name));
        assert!(has_row || is_free, "{}", key.name);
    }
}

#[test]
fn limits_are_numbers_and_none_where_they_are_blank() {
    let limits = |lines: &str| format!("{MINIMAL}[rate_limiter]\n{lines}\n");
    let config = load(&limits("requests_per_second = 20\nburst_size ="), &[], &[]).unwrap();
    assert_eq!(config.requests_per_second, NonZeroU32::new(20));
    let others = (config.burst_size, config.connections_per_address);
    assert_eq!(others, (None, None));
    for key in [
        "requests_per_second",
        "burst_size",
        "connections_per_address",
    ] {
        for (value, why) in [("some", "not a whole number"), ("1000001", "too large")] {
            let found = error(&limits(&format!("{key} = {value}")), &[], &[]);
            let want = format!(
                "node.ini:6: {key} = {value}: {why}; allowed: a whole number up to 1000000; 0 \
                 or blank is no limit"
            );
            assert_eq!(found, want);
        }
    }
    let alone = error(&limits("burst_size = 5"), &[], &[]);
    let want = "node.ini:6: burst_size = 5: has no effect without requests_per_second (default)";
    assert_eq!(alone, want);
}

#[test]
fn a_certificate_for_clients_needs_its_key() {
    for (line, why) in [
        (
            "client_cert = a.pem",
            "client_cert and client_key have to be set together",
        ),
        (
            "client_key = a.pem",
            "client_cert and client_key have to be set together",
        ),
        ("client_ca = a.pem", "has no effect without client_cert"),
    ] {
        let found = error(&format!("{MINIMAL}{line}\n"), &[], &[]);
        assert!(
            found.starts_with("node.ini:5: client_") && found.contains(why),
            "{found}"
        );
    }
}

#[test]
fn what_is_missing_or_blank_is_named() {
    assert_eq!(
        error("[dht]\nhostcert = a\nca_cert = b\n", &[], &[]),
        "node.ini: `hostkey` is not set (The node's private key (PEM: PKCS#8, SEC1 or \
         PKCS#1)); set it before the first section, or CHORDITE_HOSTKEY"
            .to_owned()
            + super::error::way_to("hostkey")
    );
    assert_eq!(
        error("hostkey = a\n[dht]\nhostcert =\nca_cert = b\n", &[], &[]),
        "node.ini:3: hostcert = : no path; allowed: the path of a file"
    );
    let nowhere = Path::new("/nowhere/node.ini");
    assert_eq!(
        Config::load(Some(nowhere), [], &[])
            .unwrap_err()
            .to_string(),
        "/nowhere/node.ini: cannot read the configuration: No such file or directory (os \
         error 2)"
    );
}

#[test]
fn variables_and_flags_are_named_in_their_errors() {
    assert_eq!(
        error(MINIMAL, &[("CHORDITE_SHARDS", "0")], &[]),
        "environment variable CHORDITE_SHARDS: shards = 0: too small; allowed: `auto`, `cores` or a \
         whole number from 1 to 64"
    );
    assert_eq!(
        error(MINIMAL, &[("CHORDITE_SHARD", "1")], &[]),
        "environment variable CHORDITE_SHARD: unknown key `shard`; did you mean `shards`?"
    );
    assert_eq!(
        error(MINIMAL, &[], &[Flag::set("shrads=1").unwrap()]),
        "flag --set: unknown key `shrads`; did you mean `shards`?"
    );
    assert_eq!(
        error(MINIMAL, &[], &[Flag::named("api_address", "x")]),
        "flag --api-address: api_address = x: there is no port; allowed: ADDRESS:PORT, \
         [IPv6]:PORT or HOST:PORT, port 1 to 65535"
    );
}

#[test]
fn the_largest_value_of_every_range_fits_its_field() {
    for (key, value) in [
        ("shards", "64"),
        ("replication", "16"),
        ("write_quorum", "16"),
        ("successors", "64"),
        ("virtual_nodes", "256"),
        ("virtual_nodes_max", "256"),
        ("value_max", "1MiB"),
        ("memory_max", "16TiB"),
        ("segment_bytes", "256MiB"),
        ("wal_space_percent", "1000"),
        ("busy_poll_us", "1000000"),
    ] {
        let setting = layers::Setting::new(value, String::new());
        let key = keys::find(key).unwrap();
        assert_eq!(key.apply(&mut Config::blank(), &setting), Ok(()));
    }
}

#[test]
fn a_key_is_read_in_every_form() {
    let key = "#bcdefghij ;mnopqrstuvwxyz01234=";
    for text in [
        key.to_owned(),
        format!("'{key}' ; ours"),
        hex::encode_upper(key) + " # ours",
    ] {
        let config = load(
            &format!("{MINIMAL}[security]\nencryption_key = {text}"),
            &[],
            &[],
        )
        .unwrap();
        assert_eq!(
            config.encryption_key,
            Some(MasterKey::new(key.as_bytes().try_into().unwrap()))
        );
    }
}
