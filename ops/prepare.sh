# What a script needs to build Jangbu. Sourced, not run. Sets `root` to the clone.
#
# All builds use cargo's own directory, so RocksDB's C++, which takes most of the time, is compiled once for the scripts
# and for `cargo build --release`. RUSTFLAGS is left alone, as it would replace .cargo/config.toml's flags and build
# everything again.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd -P)
# The path is absolute, so that it also holds in other directories, and for the other workspaces of the clone.
CARGO_TARGET_DIR=$(cd "$root" && realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR

say() { printf '\n== %s\n' "$*" >&2; }
fail() { printf 'error: %s\n' "$1" >&2; [ $# -lt 2 ] || printf '  -> %s\n' "$2" >&2; exit 1; }

has_apt() { command -v apt-get >/dev/null; }

# Each argument is COMMAND:PACKAGE, or one word for both. Installs the Debian packages of the commands that are missing.
need() {
    local missing=() wanted
    for wanted in "$@"; do
        PATH=$PATH:/usr/sbin:/sbin command -v "${wanted%:*}" >/dev/null || missing+=("${wanted#*:}")
    done
    [ ${#missing[@]} -eq 0 ] || install_packages "${missing[@]}"
}

# On a Linux without apt, names the packages instead.
install_packages() {
    has_apt || fail "these are missing (by their names in Debian): $*" "install them, and run this again"
    say "installing $*"
    as_root apt-get update -q || true # an old list of packages is often good enough
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends --no-upgrade \
        -o Acquire::Retries=5 -o DPkg::Lock::Timeout=120 "$@"
}

as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; return; fi
    command -v sudo >/dev/null || fail "this needs root: $*" "run it as root, then run this again"
    sudo "$@"
}

# Uses rustup's default toolchain if the toolchain of rust-toolchain.toml is missing, and rustup can't install it.
choose_toolchain() {
    command -v rustup >/dev/null || return 0
    if (cd "$root" && cargo --version >/dev/null); then return 0; fi
    RUSTUP_TOOLCHAIN=$(rustup default | cut -d ' ' -f 1)
    export RUSTUP_TOOLCHAIN
    say "the toolchain of rust-toolchain.toml isn't available: using $(rustc --version)"
}

# Where bindgen looks for it.
has_libclang() {
    local directory
    for directory in ${LIBCLANG_PATH:-} /usr/lib*/ /usr/lib*/llvm*/lib*/ /usr/lib/*-linux-*/ /usr/local/lib*/; do
        if compgen -G "$directory/libclang.so*" >/dev/null; then return 0; fi
    done
    return 1
}

# A C++ compiler for RocksDB, and libclang for its bindings.
prepare_build() {
    need c++:build-essential
    has_libclang || install_packages libclang-dev
    if ! command -v cargo >/dev/null && [ -x "${CARGO_HOME:-$HOME/.cargo}/bin/cargo" ]; then
        PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
    fi
    command -v cargo >/dev/null || fail "there is no cargo" \
        "get Rust from https://rustup.rs (curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh), open a new shell, and run this again"
    choose_toolchain
}

# `cargo build` with the features of the whole workspace, so that each build finds what another one has built; and with
# a sign of life every half minute, as RocksDB alone keeps cargo silent for minutes. BUILD_PROFILE selects another
# profile than `release`.
build() {
    local profile=${BUILD_PROFILE:-release}
    report_progress "$profile" &
    local reporter=$! status=0
    cargo build --profile "$profile" --locked --workspace "$@" || status=$?
    kill "$reporter" 2>/dev/null || true
    return "$status"
}

report_progress() { # PROFILE
    local started=$SECONDS rocksdb
    while sleep 30 && kill -0 $$ 2>/dev/null; do
        printf '   … %d min %02d s' $(((SECONDS - started) / 60)) $(((SECONDS - started) % 60))
        # Only the output of the build script has a sibling named `run`.
        # shellcheck disable=SC2012 # ls sorts by time, and cargo's names are plain
        rocksdb=$(ls -td "$CARGO_TARGET_DIR/$1"/build/rust-librocksdb-sys/*/run/../out 2>/dev/null | head -n 1)
        if [ -n "$rocksdb" ] && [ ! -e "$rocksdb/librocksdb.a" ]; then
            printf ', RocksDB: %d of 349 C++ sources' "$(find "$rocksdb" -name '*.o' | wc -l)"
        fi
        printf '\n'
    done >&2
}
