//! An encrypted data folder, as an operator and a thief of the disk see it.

use std::collections::BTreeMap;
use std::fs;

use data::{keys, set_aside};
use harness::deadline::secs;
use harness::process::Process;
use harness::{namespace, skip};
use storage::wal::buffer::BLOCK_BYTES;
use storage::wal::entry::Entry;
use storage::wal::header::{KeyInfo, SegmentHeader};

use crate::hosts::shells::Hosts;

fn host(name: &str) -> Option<Hosts> {
    namespace::are_available().then(|| skip::find("redis-cli"))??;
    let hosts = Hosts::new(name, 1);
    hosts.sh("
        chordite ca init ca
        chordite ca issue ca --advertise 127.0.0.1:7501 --out .
        printf '%s\n' [dht] hostkey=key.pem hostcert=cert.pem ca_cert=ca.pem data_dir=data shards=1 \
            segment_bytes=256KiB value_max=64KiB log_level=debug log_file=log > node.ini
        chordite keygen --disk one.key
        head -c 32 /dev/urandom > two.key
    ");
    Some(hosts)
}

fn serve(hosts: &Hosts, flags: &str) -> Process {
    let node = hosts.shell(
        0,
        &hosts.dir,
        &format!("CREDENTIALS_DIRECTORY=$PWD exec chordite serve -c node.ini {flags}"),
    );
    hosts.sh("chordite ready --wait 60s");
    node
}

/// Runs a node for the time of some commands.
fn with_node(hosts: &Hosts, flags: &str, commands: &str) {
    let node = serve(hosts, flags);
    hosts.sh(&format!("{commands}\nkill {}", node.pid()));
    assert_eq!(node.wait(secs(60)).code, Some(0));
}

/// Enough batches that segments are compacted and reused, with a short and a long name.
const WRITE: &str = "for i in $(seq 150); do echo SET SECRET SECRET$i; echo SET SECRET-name-of-more-than-32-bytes-$i x; done | sed '$a SELECT 1\\nMULTI\\nHSET {SECRET}1 SECRET SECRET\\nSET {SECRET}2 SECRET\\nEXEC' | redis-cli -p 7301";
const READ: &str = "same $(chordite get SECRET) SECRET150; same $(chordite keys 'SECRET*' | wc -l) 151; same $(redis-cli -p 7301 -n 1 HGET {SECRET}1 SECRET) SECRET";
const ONE: &str = "--set encryption_key_file=one.key";

#[test]
fn no_name_or_value_stays_plain_and_a_wrong_key_changes_nothing() {
    let Some(hosts) = host("at-rest") else { return };
    with_node(&hosts, "", WRITE);
    hosts.sh(&format!("grep -r SECRET data; mkdir data/quarantine-9; fails 3 'move it out' chordite serve -c node.ini {ONE}; rmdir data/quar*"));
    let status = "chordite status --json | tee -a log | grep '\"segments_freed\": [1-9]'";
    with_node(
        &hosts,
        "--set encryption_key=$(cat one.key)",
        &format!("{READ}; {WRITE}; {status}"),
    );
    hosts.sh(r#"
        fails 1 '' grep -r SECRET data
        state() { find data -printf '%p %T@\n' -type f -exec cksum {} +; }
        before=$(state)
        for command in serve 'wal verify' 'wal inspect' 'wal salvage'; do
            fails 4 'key is missing' chordite $command -c node.ini
            fails 4 'wrong key' env CHORDITE_ENCRYPTION_KEY_FILE=two.key chordite $command -c node.ini
        done
        fails 4 'not shown' chordite serve -c node.ini --set encryption_key_file=$(cat one.key)
        fails 4 'neither 32 bytes' chordite serve -c node.ini --set encryption_key_file=cert.pem
        same "$before" "$(state)"
        fails 1 '' grep -f one.key log
    "#);
    with_node(
        &hosts,
        "--set encryption_key_file=credential/two.key --set encryption_previous_key_file=one.key --shards 2",
        &format!("{READ}; {WRITE}"),
    );
    hosts.sh("
        cp -r data damaged
        key='--dir damaged --encryption-key-file two.key'
        chordite wal verify $key
        chordite wal inspect $key --records | grep SECRET
        echo damage | dd of=$(ls damaged/*/*/*.wal | head -1) bs=1 seek=4100 conv=notrunc
        fails 6 'from byte 4096' chordite wal verify $key
        chordite wal salvage $key
        chordite wal verify $key
        fails 1 '' grep -r SECRET data damaged
    ");
    let line = br#"{"name":"aside","key":"","written_ms":1,"expiry_ms":0,"value":"back"}"#;
    let key = keys::read("", &hosts.dir.join("two.key")).unwrap();
    fs::write(
        hosts.dir.join("aside"),
        set_aside::encrypt(key, line.to_vec()).unwrap(),
    )
    .unwrap();
    with_node(
        &hosts,
        "--set encryption_previous_key_file=two.key",
        "
        fails 2 'line 1 is encrypted' chordite load aside
        fails 2 'another key' chordite load aside --encryption-key-file one.key
        chordite load aside --encryption-key-file two.key
        same $(chordite get aside) back
    ",
    );
    with_node(&hosts, "", READ);
}

#[test]
fn no_key_and_nonce_repeat_after_crashes_and_restores() {
    let Some(hosts) = host("nonces") else { return };
    let (mut by_nonce, mut by_lsn, mut repeated_lsns) = (BTreeMap::new(), BTreeMap::new(), 0);
    let restore = "rm -r data; cp -r copy data";
    for next in ["cp -r data copy", restore, restore, "rm -r data", ":"] {
        let node = serve(&hosts, ONE);
        hosts.sh(&format!("{WRITE}; kill -9 {}", node.pid()));
        node.wait(secs(60));
        for file in hosts.sh("ls data/*/*/*.wal").lines() {
            let bytes = fs::read(hosts.dir.join(file)).unwrap();
            let (salt, info) = (
                SegmentHeader::decode(&bytes).unwrap().header.salt,
                KeyInfo::decode(&bytes).unwrap(),
            );
            for block in bytes.chunks(BLOCK_BYTES) {
                let commit = [&block[..48], &[0; 40]].concat();
                let Some(placed) = Entry::decode(&commit, salt) else {
                    continue;
                };
                let (counter, tags) = (block[48..56].to_vec(), block[56..88].to_vec());
                assert_eq!(
                    *by_nonce
                        .entry((info.random, counter))
                        .or_insert(tags.clone()),
                    tags,
                    "{file}"
                );
                repeated_lsns +=
                    usize::from(*by_lsn.entry(placed.lsn).or_insert(tags.clone()) != tags);
            }
        }
        hosts.sh(next);
    }
    assert!(
        by_nonce.len() > 50 && repeated_lsns > 0,
        "{} batches, {repeated_lsns}",
        by_nonce.len()
    );
}
