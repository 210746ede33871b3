# What tests of web pages need: a browser, packages that drive it, and the built binaries. Sourced, not run.

# shellcheck source=tests/prepare.sh
. "$(dirname "${BASH_SOURCE[0]}")/../prepare.sh"

# Sets BINARIES (a directory that has the named binaries), CHROMIUM and WORK. At the end the cluster in $WORK/cluster is
# stopped, and the directory removed.
prepare_browser_test() {
    use_node
    need chromium fc-list:fontconfig
    [ -n "$(fc-list :lang=ko)" ] || install_packages fonts-noto-cjk # without it, Hangul is empty boxes

    use_binaries "$@"
    CHROMIUM=$(command -v chromium)
    WORK=$(mktemp -d)
    export CHROMIUM WORK
    trap '"$BINARIES/jangbu" dev stop --dir "$WORK/cluster" >/dev/null 2>&1 || true; rm -rf "$WORK"' EXIT
    cp "$root"/tests/browser/package*.json "$WORK"
    (cd "$WORK" && npm ci --silent --no-audit --no-fund)
}
