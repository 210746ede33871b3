# What the scripts of tests with real processes have in common. Sourced, not run. Sets `root` to the clone.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# shellcheck source=ops/prepare.sh
. "$root/ops/prepare.sh"

# Puts the named binaries, which must be built, on the PATH, and tests/python on the PYTHONPATH. Sets BINARIES to their
# directory.
use_binaries() {
    local binary
    BINARIES=$CARGO_TARGET_DIR/release
    for binary in "$@"; do
        [ -x "$BINARIES/$binary" ] || fail "$binary isn't built" "cargo build --release --workspace --bins"
    done
    unset "${!JANGBU_@}" # never another cluster than the test's
    export BINARIES PATH="$BINARIES:$PATH" PYTHONPATH=$root/tests/python PYTHONDONTWRITEBYTECODE=1
}

# Puts a virtual environment with the packages of ./requirements.txt first on the PATH. It is cached under the given
# name.
use_venv() {
    local venv=$cache/$1-venv
    python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
    if ! cmp -s requirements.txt "$venv/requirements.txt"; then
        say "installing the tools of $PWD/requirements.txt"
        python3 -m venv --clear "$venv"
        "$venv/bin/pip" install --quiet --disable-pip-version-check -r requirements.txt
        cp requirements.txt "$venv"
    fi
    PATH=$venv/bin:$PATH
}

# Puts a fixed version of a program first on the PATH. Without micromamba, the installed program is used.
use_conda_program() {
    local program=$1 package=$2 version=$3
    local prefix=$cache/$program-$version
    if [ ! -x "$prefix/bin/$program" ] && command -v micromamba >/dev/null; then
        say "installing $program"
        micromamba create -q -y -p "$prefix" -c conda-forge "$package=$version"
    fi
    PATH=$prefix/bin:$PATH
    command -v "$program" >/dev/null ||
        fail "there is no $program" "install $program $version or micromamba, and run this again"
}

# The workflows in .github name the same versions.
use_helm() { use_conda_program helm kubernetes-helm 4.2.0; }
use_mdbook() { use_conda_program mdbook mdbook 0.5.2; }

# Runs the Python tests of the current directory: all, or with `-k WORD` those that have the word in their name.
python_suite() {
    python3 "$root/tests/python/run_suite.py" "$@"
}

# Runs a command that is a single test with real processes. If it fails, it runs once more, and the summary names it.
retried() {
    "$@" && return
    say "$* has failed, and runs once more"
    echo "$*" >>"${RETRIED_TESTS:-/dev/null}"
    "$@"
}
