#!/usr/bin/env bash
# Runs the commands of the operating guides on Debian machines with a real systemd, which systemd-nspawn boots.
#
#   run.sh [PYTEST_OPTION…]   needs root, on Debian. With --pdb, the machines keep running after a failure
set -euo pipefail
here=$(dirname "$(realpath "$0")")
# shellcheck source=tests/prepare.sh
. "$here/../prepare.sh"
# shellcheck source=ops/release/debian-root.sh
. "$root/ops/release/debian-root.sh"

INSTALLED="systemd systemd-sysv dbus ca-certificates openssl openssh-server jq"
# The machines can't reach a mirror, so the packages that the guides install are already in apt's cache.
DOWNLOADED="postgresql prometheus prometheus-alertmanager prometheus-node-exporter"

# Creates the root file system that all machines share, unless it exists with these packages.
create_machine_root() {
    ! grep -qsxF "$INSTALLED $DOWNLOADED" "$roots/systemd/packages" || return 0
    create_base_root
    say "creating the machines' root file system"
    rm -rf --one-file-system "$roots/systemd"
    cp -a "$roots/base" "$roots/systemd"
    printf '%s\n' 'APT::Get::Assume-Yes "true";' 'APT::Install-Recommends "false";' \
        'DPkg::Options { "--force-unsafe-io"; };' >"$roots/systemd/etc/apt/apt.conf.d/tests"
    DEBIAN_FRONTEND=noninteractive unshare --mount --pid --fork --root "$roots/systemd" --mount-proc sh -ec "
        apt-get update -q
        apt-get install -q $INSTALLED
        apt-get clean
        apt-get install -q --download-only $DOWNLOADED
        systemctl mask apt-daily.timer apt-daily-upgrade.timer
        ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
        cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
        echo StrictHostKeyChecking no >/root/.ssh/config
        : >/etc/machine-id"
    echo "$INSTALLED $DOWNLOADED" >"$roots/systemd/packages"
}

if [ "${1:-}" = --help ]; then
    sed -n '2,/^set /s/^# \?//p' "$0"
    exit
fi
[ "$(id -u)" -eq 0 ] || fail "this needs root, for its machines" "run it as root"
need systemd-nspawn:systemd-container ip:iproute2 pgrep:procps openssl
use_binaries jangbu jangbud jangbu-{publish,tlog,fraud,vouchers,controller}
use_tools rclone
use_venv tests
create_machine_root
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
DPKG_DEB_COMPRESSOR_TYPE=none "$root/ops/release/build.sh" --deb "$BINARIES" "$work/package"

# The machines, their network and their mounts end with these namespaces. Each test continues where the previous one
# ended, so they run in one process (-s), and stop at the first failure (-x).
cd "$here"
mkdir "$work/tmp"
# shellcheck disable=SC2016 # for the inner shell
MACHINE_ROOT=$roots/systemd PACKAGE_DIRECTORY=$work/package TMPDIR=$work/tmp \
    unshare --net --mount --pid --fork --kill-child --mount-proc bash -ec '
        mount -t tmpfs tmpfs /run
        # The upper layer of an overlay must not be on another overlay, such as the root of a container.
        [ "$(stat --file-system --format=%T "$TMPDIR")" != overlayfs ] || mount -t tmpfs tmpfs "$TMPDIR"
        "$@"
        exit' - pytest --verbose -s -x "$@"
