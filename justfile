# `just check` is exactly what CI runs and never writes; `just fix` writes.

check:
    .ci/run

fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --features bench --fix --allow-dirty

# Formatting, clippy, and the basic tests of the changed crates.
changed:
    .ci/changed

# The tests that build in seconds.
core:
    cargo test -p ha-core

# A failover of three nodes on this machine.
demo:
    tests/run --demo

# Our failover against keepalived + HAProxy, in namespaces of its own (root).
bench-failover *ARGS:
    cargo run --release -p ha-tests --features bench --bin bench-failover -- {{ARGS}}

# Our proxy against HAProxy, on loopback.
bench-proxy *ARGS:
    cargo run --release -p ha-tests --features bench --bin bench-proxy -- {{ARGS}}

# Measures the packaged build and rewrites the figures in the manual (root).
bench-report *ARGS:
    cargo run --release -p ha-tests --features bench --bin bench-report -- {{ARGS}}

simulate *ARGS:
    cargo run --release -p ha-simulations -- {{ARGS}}
