//! The binary `chordite`: the node and the commands for its operators. Only the allocator and the
//! panic hook are set here; the commands are in `chordite-cli`.

use std::process::ExitCode;

use files::exit::Exit;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The C library calls this before Rust's runtime, which allocates before `main`.
// SAFETY: the function needs neither that runtime nor the allocator.
#[expect(unsafe_code, reason = "no safe code runs before the first allocation")]
#[unsafe(link_section = ".init_array")]
#[used]
static BEFORE_MAIN: extern "C" fn() = cli::avoid_large_huge_pages;

fn main() -> ExitCode {
    end_on_panic();
    cli::run(revision::short!())
}

/// A panic on any thread ends the whole process: a node that lost one of its shards would still own
/// keys that it cannot serve.
fn end_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        eprintln!("chordite: this is a bug in Chordite; please report it with the lines above");
        std::process::exit(i32::from(Exit::Bug.code()));
    }));
}
