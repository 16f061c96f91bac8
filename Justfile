# Recipes for people; nothing depends on them. `just` alone lists them.

_list:
    @just --list --unsorted

# Everything compiles, is formatted and has no lint
check:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets --all-features -- -D warnings

# Format all sources
fmt:
    cargo fmt --all

# The quick tier of the tests
test:
    cargo test --workspace

# The long tier, or parts of it; `--list` names them (needs root)
test-long *parts:
    .ci/long {{parts}}

# Replay one seed of the simulator: a readable trace (--until, --since, --node, --key narrow it)
sim seed *options:
    cargo run --release -p chordite-sim --bin sim -- seed {{seed}} {{options}}

# Run so many seeds of the simulator (--from, --threads, --json FILE)
sim-many seeds="1000" *options:
    cargo run --release -p chordite-sim --bin sim -- many {{seeds}} {{options}}

# Hosts come and go in simulated rings of full scale: waits, errors and frames (--only, --kademlia)
sim-failover seeds="200" *options:
    cargo run --release -p chordite-sim --bin sim -- failover {{seeds}} {{options}}

# 50,000 seeds, which must reach every counted rare path and inject every kind of fault 10,000 times
sim-proof seeds="50000" *options:
    cargo run --release -p chordite-sim --bin sim -- many {{seeds}} --faults-least 10000 {{options}}

# Plant bugs and count the seeds until each is found (--hunts, --seeds, --json FILE)
planted *options:
    cargo run --release -p chordite-sim --features planted --bin sim -- planted {{options}}

# Random walks of the hosts that keep copies of a slot; all triples of events (--walks, --states)
copies *options:
    cargo run --release -p chordite-sim --bin sim -- copies {{options}}

# Every interleaving of small rings (--help shows the sizes)
small-rings *options:
    cargo run --release -p chordite-sim --bin sim -- model {{options}}

# The tables of the Chord papers, ours beside theirs, into results/ (--only, --quick, --out)
papers *options:
    cargo run --release -p chordite-sim --bin sim -- papers {{options}}

# Lookups under churn beyond the papers, with Chord and Kademlia (--only, --seed, --out)
churn *options:
    cargo run --release -p chordite-sim --bin sim -- churn {{options}}

# kill -9 under load, restart, read everything back; cut networks for 30 s (needs root)
torture rounds="2500":
    CHORDITE_ROUNDS={{rounds}} cargo test --release -p chordite-e2e -- --include-ignored --nocapture kill_rounds ::kills:: ::partitions::

# The same with a power cut of a loop-mounted disk (needs root)
power-cut rounds="1000":
    CHORDITE_ROUNDS={{rounds}} cargo test --release -p chordite-e2e -- --include-ignored --nocapture power_cut

# Kill all nodes of a ring at once, then cut their power (needs root)
ring-power rounds="200":
    CHORDITE_ROUNDS={{rounds}} cargo test --release -p chordite-e2e -- --include-ignored --nocapture ::power::

# Disks that are full or fail (needs root)
disks:
    cargo test --release -p chordite-e2e -- --include-ignored --nocapture full_disk failing_disk

# Fuzz `frames`, `ini`, `pages`, `peers`, `recovery` or `requests` (needs a C++ compiler)
fuzz target="recovery" seconds="600":
    tests/fuzz/run {{ if target =~ '^[0-9]+$' { "recovery " + target } else { target + " " + seconds } }}

# Carry out a scenario of bench/scenarios and write it to results/ (--seconds, --only, --client)
bench scenario="default" *options:
    cargo run --release --bin bench -- run {{scenario}} {{options}}

# Lookups over `churn`, over `sizes` of the ring, or over the interval to `stabilize`, into results/
sweep name="churn" *options:
    bench/sweep {{name}} {{options}}

# The fastest chordite, into target/tuned (needs llvm-profdata)
tuned:
    deploy/build-tuned

# The same as `just bench`, with that program (--rounds, --seconds)
bench-tuned scenario="default" *options: tuned
    cargo run --release --bin bench -- run {{scenario}} --build target/tuned {{options}}

# Compare with another build, the folder of its `chordite`, in alternating turns
bench-beside build scenario="floor":
    cargo run --release --bin bench -- run {{scenario}} --beside {{build}}

# Five nodes under load, everything checked, in under a minute
bench-smoke:
    cargo run --release --bin bench -- smoke

# Print a stored result; without its folder, sum all of them up in results/README.md
report folder="":
    cargo run --release --bin bench -- report {{folder}}

# Print two stored results side by side
compare a b:
    cargo run --release --bin bench -- compare {{a}} {{b}}

# Criterion micro-benchmarks; `just micro codec` for one of them
micro filter="":
    cargo bench -p chordite-benches -- {{filter}}

# The same with one pass each: do they run and are their answers right?
micro-smoke:
    cargo test -p chordite-benches --benches

# A local ring of five, until Ctrl-C
ring nodes="5":
    cargo run --release -p chordite-node -- dev --nodes {{nodes}}

# Generate the tables of docs/REFERENCE.md and docs/COMMANDS.md
reference:
    CHORDITE_WRITE_REFERENCE=1 cargo test --workspace --test all the_reference_agrees

# Add new flags, settings, routes and metrics to the list of the names that must stay
released:
    CHORDITE_WRITE_RELEASED=1 cargo test --workspace --test all -- nothing_released_is_removed

# chordite.deb and chordite.tar.gz, in target/dist (--tuned)
package *options:
    deploy/package {{options}}

# Line coverage as HTML, in target/coverage/html (needs llvm-tools)
coverage:
    .ci/coverage

# The manual as a site, in target/site/book
site:
    .ci/site

# Public documentation
doc:
    cargo doc --workspace --no-deps

# Licences, banned crates and sources (needs cargo-deny)
deny:
    cargo deny check licenses bans sources
