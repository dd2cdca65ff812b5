#!/bin/sh
# Rustdoc with the unstable output that cargo-semver-checks reads. Only rustdoc sees RUSTC_BOOTSTRAP:
# build scripts watch that variable, so setting it for Cargo would compile most dependencies again.
RUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Z unstable-options --output-format=json \
    --document-private-items --document-hidden-items --cap-lints=allow
