# Provides the binaries and tools of the slower suites. Sourced, not run.

# shellcheck source=ops/prepare.sh
. "$(dirname "${BASH_SOURCE[0]}")/../ops/prepare.sh"

cache=${XDG_CACHE_HOME:-$HOME/.cache}/jangbu
# Each package has a directory of its own here. conftest.py looks here too.
tools=$cache/tools
# Debian installs servers outside of a user's PATH.
PATH=$PATH$(printf ':%s' /usr/sbin /sbin /usr/lib/postgresql/*/bin)

# Puts the named binaries, which must be built, on the PATH. Sets BINARIES to their directory.
use_binaries() {
    local binary
    BINARIES=$CARGO_TARGET_DIR/release
    for binary in "$@"; do
        [ -x "$BINARIES/$binary" ] || fail "$binary isn't built" "cargo build --release --workspace --bins"
    done
    unset "${!JANGBU_@}" # never another cluster than the test's
    export BINARIES PATH="$BINARIES:$PATH" PYTHONDONTWRITEBYTECODE=1
}

# Puts a virtual environment first on the PATH. It has the packages of the requirements.txt in this directory of the
# clone.
use_venv() {
    local requirements=$root/$1/requirements.txt venv=$cache/${1##*/}-venv
    python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
    if ! cmp -s "$requirements" "$venv/requirements.txt"; then
        say "installing the packages of $requirements"
        python3 -m venv --clear "$venv"
        "$venv/bin/pip" install --quiet --disable-pip-version-check -r "$requirements"
        cp "$requirements" "$venv"
    fi
    PATH=$venv/bin:$PATH
}

# Puts tools first on the PATH, in the versions of environment.yml. Without micromamba, they must be on the PATH
# already. Each argument is COMMAND:PACKAGE, or one word for both.
use_tools() {
    local wanted command package version prefix
    for wanted in "$@"; do
        command=${wanted%:*}
        package=${wanted#*:}
        prefix=$tools/$package
        version=$(grep -oP "^ *- $package=\K\S+" "$root/environment.yml") || fail "environment.yml doesn't pin $package"

        if ! grep -qsxF "$version" "$prefix/installed" && command -v micromamba >/dev/null; then
            say "installing $package $version"
            rm -rf "$prefix"
            micromamba create -q -y -p "$prefix" -c conda-forge "$package==$version"
            rm -f "$prefix/bin/openssl" # this dependency would hide the machine's openssl, which has other defaults
            echo "$version" >"$prefix/installed"
        fi

        PATH=$prefix/bin:$PATH
        command -v "$command" >/dev/null ||
            fail "there is no $command" "install $command $version or micromamba, and run this again"
    done
}

# Uses the machine's Node.js if it is recent enough. Debian's is too old.
use_node() {
    node --eval 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' 2>/dev/null && return
    use_tools node:nodejs
}

use_go() {
    use_tools go:go-nocgo
    export GOCACHE=$cache/go GOFLAGS=-buildvcs=false
}

# Like `need`, for a COMMAND:PACKAGE whose installation would leave a service running.
need_unpacked() {
    command -v "${1%:*}" >/dev/null || unpack_packages "${1#*:}"
}

# Unpacks Debian packages into a directory with the first one's name, and puts their commands first on the PATH.
# Only the shared libraries that they lack are installed, so no service starts.
unpack_packages() {
    local prefix=$tools/${1%=*} archive
    PATH=$prefix/usr/bin:$prefix/usr/sbin:$PATH
    if ! grep -qsxF "$*" "$prefix/installed"; then
        has_apt || install_packages "$@"
        say "unpacking $*"
        rm -rf "$prefix"
        mkdir -p "$prefix"
        local download=(env --chdir="$prefix" apt-get download -q "$@")
        "${download[@]}" || { as_root apt-get update -q && "${download[@]}"; }
        for archive in "$prefix"/*.deb; do
            dpkg-deb --extract "$archive" "$prefix"
            dpkg-deb --field "$archive" Depends >>"$prefix/dependencies"
            rm "$archive"
        done
        echo "$*" >"$prefix/installed"
    fi

    if [[ $(ldd "$prefix"/usr/*bin/* 2>&1) == *"not found"* ]]; then
        # shellcheck disable=SC2046 # a word for each package
        install_packages $(grep -oE '\blib[^ ,]+' "$prefix/dependencies")
    fi
}

# Puts the commands of a crate first on the PATH. They are built without optimization, which takes about a minute.
use_crate() { # NAME VERSION
    local prefix=$cache/$1
    PATH=$prefix/bin:$PATH
    # Cargo does nothing if this version is installed.
    env --chdir=/ -u CARGO_TARGET_DIR CARGO_PROFILE_DEV_DEBUG=0 cargo install --locked --debug --root "$prefix" "$1@$2"
}

# Runs pytest on a directory of the clone. A test that fails runs once more: pytest prints the first failure, and the
# summary names the test.
python_tests() (
    use_venv tests
    cd "$root" && pytest --verbose --reruns=1 --rerun-show-tracebacks "$@"
)

# Runs a command that is a single test with real processes. If it fails, it runs once more, and the summary names it.
retried() {
    "$@" && return
    say "$* has failed, and runs once more"
    echo "$*" >>"${RETRIED_TESTS:-/dev/null}"
    "$@"
}
