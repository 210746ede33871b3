#!/usr/bin/env bash
# Stands between cargo and rustc for this workspace's crates (.cargo/config.toml), and compiles test binaries without
# optimization in the release profile too. They link the optimized libraries, and start the optimized binaries, so
# ops/test.sh reuses what ops/demo.sh has built. Not for sh, which may drop variables with a hyphen, such as
# CARGO_BIN_EXE_jangbu-sim, from the environment.
case " $* " in
    *" --test "*) exec "$@" -C opt-level=0 -C codegen-units=16 ;;
esac
exec "$@"
