# What tests of web pages need: a browser, packages that drive it, and the built programs. Sourced, not run; `$root` is the clone.

# shellcheck source=ops/prepare.sh
. "$root/ops/prepare.sh"

# Sets PROGRAMS (a folder that has the named programs), CHROMIUM and WORK. At the end the cluster in $WORK/cluster is stopped, and the
# folder removed.
prepare_browser_test() {
    local program
    need node:nodejs npm chromium fc-list:fontconfig
    [ -n "$(fc-list :lang=ko)" ] || install_packages fonts-noto-cjk # without it, Hangul is empty boxes

    PROGRAMS=${CARGO_TARGET_DIR:-$cache/target}/release
    for program in "$@"; do
        [ -x "$PROGRAMS/$program" ] || fail "$program isn't built" "cargo build --release --workspace --bins"
    done
    CHROMIUM=$(command -v chromium)
    WORK=$(mktemp -d)
    export PROGRAMS CHROMIUM WORK
    trap '"$PROGRAMS/jangbu" dev stop --dir "$WORK/cluster" >/dev/null 2>&1 || true; rm -rf "$WORK"' EXIT
    cp "$root"/tests/browser/package*.json "$WORK"
    (cd "$WORK" && npm ci --silent --no-audit --no-fund)
}
