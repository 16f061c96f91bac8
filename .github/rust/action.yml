name: rust
description: Installs the pinned Rust, and restores the compiled dependencies

inputs:
  cache:
    description: The name of the cache. Jobs that build the same profile share one.
    required: true

runs:
  using: composite
  steps:
    # A newer compiler has new lints, and changes the instruction counts.
    - run: rustup toolchain install 1.95.0 --profile minimal --component clippy,rustfmt && rustup default 1.95.0
      shell: bash
    - uses: Swatinem/rust-cache@v2
      with:
        shared-key: ${{ inputs.cache }}
