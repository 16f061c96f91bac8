//! The fuzz target for configuration files: any bytes give settings or an error, and the editor
//! that has saved a text does not change its meaning.

use std::fmt::{Debug, Display};
use std::fs;
use std::path::{Path, PathBuf};

use harness::workdir;

/// Lets `load` read a file with `data`, and returns whether it has accepted the file. `load` may
/// resolve host names that `data` contains.
///
/// # Panics
/// When an error is empty, or when the text gives other settings as Windows saves it.
pub fn ini<T: PartialEq + Debug, E: Display>(
    data: &[u8],
    load: impl Fn(&Path) -> Result<T, E>,
) -> bool {
    thread_local! {
        static FILE: PathBuf = workdir::create("ini").join("node.ini");
    }
    let read = |bytes: &[u8]| {
        FILE.with(|file| {
            fs::write(file, bytes).expect("the work folder is writable");
            let loaded = load(file);
            // Some file systems flush a file that replaces the content of another.
            fs::remove_file(file).expect("it is there");
            loaded
                .inspect_err(|error| assert_ne!(error.to_string(), ""))
                .ok()
        })
    };
    let settings = read(data);
    if let Ok(text) = str::from_utf8(data)
        && !text.contains(['\0', '\r', '\u{feff}'])
    {
        let saved = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        assert_eq!(settings, read(saved.as_bytes()), "with a BOM and CR LF");
    }
    settings.is_some()
}
