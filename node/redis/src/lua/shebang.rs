//! The optional first line of a script, such as `#!lua flags=no-writes`.

/// Whether the script may write, or the error for a line that Valkey refuses.
pub(super) fn allows_writes(source: &[u8]) -> Result<bool, String> {
    if !source.starts_with(b"#!") {
        return Ok(true);
    }
    let end = source
        .iter()
        .position(|byte| *byte == b'\n')
        .ok_or("ERR Invalid script shebang: the script has to begin on the next line")?;
    let line = String::from_utf8_lossy(&source[..end]).replace(['"', '\''], "");
    let mut words = line.split_ascii_whitespace();
    let engine = words.next().unwrap_or_default();
    if !engine.eq_ignore_ascii_case("#!lua") {
        return Err(format!(
            "ERR Unexpected engine in script shebang: {engine:.64} (write #!lua)"
        ));
    }
    let mut may_write = true;
    for option in words.filter(|it| *it != "flags=") {
        let flags = option.strip_prefix("flags=").ok_or_else(|| {
            format!("ERR Unknown lua shebang option: {option:.64} (write flags=FLAG,FLAG)")
        })?;
        for flag in flags.split(',') {
            if !FLAGS.contains(&flag) {
                return Err(format!(
                    "ERR Unexpected flag in script shebang: {flag:.64} (the flags are {})",
                    FLAGS.join(", ")
                ));
            }
            may_write &= flag != "no-writes";
        }
    }
    Ok(may_write)
}

const FLAGS: [&str; 5] = [
    "no-writes",
    "allow-oom",
    "allow-stale",
    "no-cluster",
    "allow-cross-slot-keys",
];
