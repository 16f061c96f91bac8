//! Tests of the defaults on hosts of many sizes. All sizes are in MiB.

use super::*;
use crate::config::{Config, Flag, Stored};

/// The `value_max` of `chordite init`.
const INIT: Choices = Choices {
    threads: None,
    shards: None,
    memory_max: None,
    buffers_max: None,
    value_max: 8 << 20,
};

fn host(cores: u8, limit_mib: Option<u64>) -> Host {
    Host {
        cores,
        memory_limit: limit_mib.map(|it| it << 20),
        is_limit_ram: false,
        page_bytes: 4096,
    }
}

fn in_mib(sizes: Sizes) -> (u8, u8, u64, u64) {
    (
        sizes.threads,
        sizes.shards,
        sizes.memory_max >> 20,
        sizes.buffers_max >> 20,
    )
}

fn load(host: Host, stored_shards: Option<u8>, settings: &[&str]) -> Config {
    let files = ["hostkey=a", "hostcert=b", "ca_cert=c", "data_dir=d"];
    let all = files.iter().chain(settings);
    let flags: Vec<Flag> = all.map(|text| Flag::set(text).unwrap()).collect();
    let stored = Stored {
        shards: &|_| stored_shards,
        ..Stored::NOTHING
    };
    Config::load_on(&host, stored, None, [], &flags).unwrap()
}

#[test]
fn the_defaults_follow_cores_limit_and_page_size() {
    let (few, many) = (&[1][..], &[16, 32, 64][..]);
    for (cores, limit, wanted, is_roomy) in [
        (few, Some(256), (1, 1, 102, 32), false),
        (many, Some(256), (4, 4, 102, 32), false),
        (few, Some(512), (1, 1, 307, 32), false),
        (many, Some(512), (4, 4, 307, 32), false),
        (few, Some(1024), (1, 1, 716, 32), false),
        (many, Some(1024), (4, 4, 716, 32), false),
        (&[32, 64], Some(1536), (18, 8, 1024, 32), false),
        (few, Some(2048), (1, 1, 1024, 256), true),
        (&[16], Some(2048), (16, 4, 1024, 467), false),
        (&[32], Some(2048), (32, 8, 1024, 352), false),
        (&[64], Some(2048), (64, 8, 1024, 147), false),
        (&[64], Some(8192), (64, 8, 1024, 2048), true),
        (few, None, (1, 1, 1024, 256), true),
        (&[2], None, (2, 2, 1024, 256), true),
        (&[8], None, (8, 2, 1024, 256), true),
        (&[16], None, (16, 4, 1024, 512), true),
        (&[32], None, (32, 8, 1024, 1024), true),
        (&[64], None, (64, 8, 1024, 2048), true),
    ] {
        for (cores, page_kib) in cores.iter().flat_map(|it| [(it, 4), (it, 16), (it, 64)]) {
            let host = Host {
                page_bytes: page_kib << 10,
                ..host(*cores, limit)
            };
            let sizes = host.sizes(&INIT, || None);
            assert_eq!(in_mib(sizes), wanted, "{host:?}");
            assert_eq!(host.shortage(sizes), None, "{host:?}");
            let has_huge_pages = is_roomy && page_kib == 4;
            assert_eq!(host.allows_huge_pages(sizes), has_huge_pages, "{host:?}");
        }
    }
}

#[test]
fn more_cores_never_give_less_memory_or_fewer_shards_and_always_fit() {
    for limit in (160..4_000).step_by(37) {
        let mut before = host(1, Some(limit)).sizes(&INIT, || None);
        for cores in 1..=64 {
            let host = host(cores, Some(limit));
            let sizes = host.sizes(&INIT, || None);
            assert!(host.fits(sizes), "{host:?}: {sizes:?}");
            assert!(sizes.memory_max >= before.memory_max, "{host:?}");
            assert!(sizes.shards >= before.shards, "{host:?}");
            before = sizes;
        }
    }
}

#[test]
fn a_limit_that_no_node_fits_gets_a_small_node_and_a_warning() {
    let host = host(64, Some(128));
    let sizes = host.sizes(&INIT, || None);
    assert_eq!(in_mib(sizes), (4, 3, 32, 16));
    assert!(host.shortage(sizes).is_some());
}

#[test]
fn a_folder_keeps_its_shards_as_far_as_they_fit() {
    for (cores, limit, stored, wanted) in [
        (64, Some(1536), 4, (20, 4)),
        (64, Some(1536), 14, (15, 14)),
        (64, Some(1536), 15, (15, 14)),
        (64, Some(1024), 64, (4, 4)),
        (64, Some(4096), 4, (64, 4)),
        (64, None, 64, (64, 64)),
        (8, None, 1, (8, 1)),
        (8, None, 16, (16, 16)),
    ] {
        let config = load(host(cores, limit), Some(stored), &[]);
        assert_eq!(
            (config.threads, config.shards),
            wanted,
            "{cores} {limit:?} {stored}"
        );
        assert_eq!(
            config.requests_max,
            (800 * usize::from(wanted.0)).min(32_768)
        );
        assert!(config.notes.is_empty(), "{:?}", config.notes);
    }
}

#[test]
fn chosen_threads_decide_the_default_shards_and_never_fall_below_the_shards() {
    for (settings, stored, wanted, is_raised) in [
        (&["threads=1"][..], None, (1, 1), false),
        (&["threads=64"], None, (64, 8), false),
        (&["threads=12", "shards=auto"], None, (12, 3), false),
        (&["shards=1"], Some(4), (8, 1), false),
        (&["shards=12"], None, (12, 12), false),
        (&["threads=2", "shards=4"], None, (4, 4), true),
        (&["threads=2"], Some(8), (8, 8), true),
    ] {
        let config = load(host(8, None), stored, settings);
        assert_eq!((config.threads, config.shards), wanted, "{settings:?}");
        assert_eq!(config.notes.len(), usize::from(is_raised), "{settings:?}");
        let renewal = config.renewed(&load(host(8, None), Some(wanted.1), settings));
        assert!(renewal.unwrap().waiting.is_empty(), "{settings:?}");
    }
}

#[test]
fn the_default_shards_follow_chosen_sizes() {
    let sizes = |limit, settings: &[&str]| in_mib(load(host(64, limit), None, settings).sizes());
    assert_eq!(sizes(Some(1024), &["memory_max=256MiB"]), (64, 8, 256, 96));
    assert_eq!(
        sizes(Some(2048), &["buffers_max=256MiB"]),
        (47, 8, 1024, 256)
    );
    assert_eq!(sizes(Some(1024), &["memory_max=1GiB"]), (4, 4, 1024, 16));
    // Each of 8 shards would be too small for the largest value, and the node would not start.
    let settings = ["memory_max=64MiB", "value_max=8MiB"];
    assert_eq!(sizes(None, &settings), (64, 7, 64, 2048));
}

#[test]
fn chosen_shards_stay_and_get_a_warning_if_they_do_not_fit() {
    for (limit, shards, wanted, is_short) in [
        (1024, "shards=16", (16, 16, 716, 32), true),
        (1024, "shards=64", (64, 64, 140, 32), false),
        (1536, "shards=8", (18, 8, 1024, 32), false),
        (512, "shards=32", (32, 32, 64, 32), true),
    ] {
        let host = host(64, Some(limit));
        let config = load(host, Some(4), &[shards]);
        assert_eq!(in_mib(config.sizes()), wanted, "{shards}");
        assert_eq!(config.notes.len(), usize::from(is_short), "{shards}");
        assert!(config.notes.iter().all(|it| it.contains("cgroup allows")));
    }
}

#[test]
fn the_ram_of_the_host_counts_like_the_limit_of_a_cgroup() {
    let real = Host::of_process();
    assert!(real.memory_limit.is_some() && real.memory_limit <= memory::ram());
    let with_ram = |mib| Host {
        is_limit_ram: true,
        ..host(2, Some(mib))
    };
    let small = load(with_ram(1_024), None, &[]);
    assert!(small.sizes().resident_bytes() <= 1 << 30 && small.notes.is_empty());
    let notes = load(with_ram(24 << 10), None, &["memory_max=200GiB"]).notes;
    assert!(notes[0].contains("has 24576 MiB of RAM"), "{notes:?}");
}

#[test]
fn huge_pages_need_room_beyond_the_formula() {
    let sizes = host(4, None).sizes(&INIT, || None);
    assert_eq!(sizes.resident_bytes() >> 20, 1_688);
    let allows = |limit| host(4, Some(limit)).allows_huge_pages(sizes);
    assert_eq!([1_024, 1_783, 1_784].map(allows), [false, false, true]);
}

#[test]
fn the_usual_sizes_are_those_of_the_table_of_keys() {
    let table = Config::defaults();
    assert_eq!(table.memory_max, USUAL_MEMORY_BYTES);
    assert_eq!(table.buffers_max, USUAL_BUFFERS_BYTES);
}

#[test]
fn a_reload_keeps_fitted_defaults() {
    let [old, new] = [None, Some(8)].map(|stored| load(host(64, Some(1536)), stored, &[]));
    let renewal = old.renewed(&new).unwrap();
    assert!(renewal.changed.is_empty() && renewal.waiting.is_empty());
    let roomy = old.renewed(&load(host(32, None), Some(8), &[])).unwrap();
    assert_eq!(roomy.waiting, ["threads"]);
}
