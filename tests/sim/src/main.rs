//! The `sim` command: everything that the project proves or measures by simulation.

use clap::Parser;
use sim::commands::Sim;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> anyhow::Result<()> {
    Sim::parse().run()
}
