//! Builds Lua 5.1 from the sources of `lua-src`, with the changes of `src/lua/changes.h`.

use std::env;
use std::error::Error;
use std::process::Command;

fn main() -> Result<(), Box<dyn Error>> {
    for header in ["changes", "meter", "numbers", "tables"] {
        println!("cargo::rerun-if-changed={FOLDER}/{header}.h");
    }
    let flags = env::var("CFLAGS").unwrap_or_default();
    if !flags.contains(HEADER) {
        // `lua-src` takes flags only from the environment, which safe code can set only for a child.
        let status = Command::new(env::current_exe()?)
            .env("CFLAGS", format!("{flags} -I{FOLDER} {HEADER}"))
            .status()?;
        return Ok(status.success().then_some(()).ok_or("cannot build Lua")?);
    }
    let lua = lua_src::Build::new().try_build(lua_src::Lua51)?;
    println!(
        "cargo::rustc-link-search=native={}",
        lua.lib_dir().display()
    );
    // The linker reads this archive before it learns which functions the engine needs.
    println!("cargo::rustc-link-lib=static:+whole-archive=lua5.1");
    Ok(())
}

const FOLDER: &str = "src/lua";
const HEADER: &str = "-DLUA_USER_H=<changes.h>";
