//! Creates a work folder for each process or file system that a test starts, below cargo's target
//! folder.
//!
//! The folders of a test program stay after its end, so that its logs can be read after a failure.
//! The next test program removes them. The process id in the name tells which program a folder
//! belongs to.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::{fs, process, thread};

use crate::{binaries, mounts};

/// Creates an empty folder; `name` is a part of its name.
pub fn create(name: &str) -> PathBuf {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    let path = own().join(format!("{count:03}-{name}"));
    fs::create_dir_all(&path).expect("the target folder is writable");
    path
}

fn own() -> &'static Path {
    static OWN: OnceLock<PathBuf> = OnceLock::new();
    OWN.get_or_init(|| {
        let all = binaries::target_dir().join("rigs");
        remove_ended(&all);
        all.join(process::id().to_string())
    })
}

fn remove_ended(all: &Path) {
    let Ok(entries) = fs::read_dir(all) else {
        return;
    };
    for entry in entries.flatten() {
        let pid = entry.file_name();
        if !Path::new("/proc").join(&pid).exists() {
            mounts::release(&entry.path());
            // The logs of all end-to-end tests take many seconds. The next program removes any rest.
            let removal = thread::spawn(move || fs::remove_dir_all(entry.path()));
            // Benchmarks need an idle disk.
            if !cfg!(debug_assertions) {
                let _ = removal.join();
            }
        }
    }
}
