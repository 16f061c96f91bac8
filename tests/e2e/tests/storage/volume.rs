//! The modelled volume, on which tests and measurements run nodes.

use std::fs::{self, File};
use std::io::Write as _;

use harness::volume::{self, Model, Volume};

#[test]
fn a_volume_keeps_and_counts_synced_writes_and_leaves_no_mount() {
    if volume::is_skipped() {
        return;
    }
    let volume = Volume::create(Model::CLOUD);
    let (path, before) = (volume.path().join("file"), volume.counts());
    let blocks = Vec::from_iter((0..20).map(|byte| [byte; 4096]));
    let mut file = File::create(&path).unwrap();
    for block in &blocks {
        file.write_all(block).unwrap();
        file.sync_data().unwrap();
    }
    let written = volume.counts().since(before);
    assert!(
        written.writes >= 20 && written.bytes >= 20 * 4096,
        "{written:?}"
    );
    // The read has to reach the device.
    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    assert!(fs::read(&path).unwrap() == blocks.concat());
    let place = volume.path().display().to_string();
    drop((file, volume));
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    assert!(!mounts.contains(&place), "{mounts}");
}
