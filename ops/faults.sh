#!/usr/bin/env bash
# How long clients wait when a network, a disk or a process fails: partitions between real processes, and more.
#
#   ops/faults.sh                                            17 faults, five times each, at two distances: 20 minutes
#   ops/faults.sh --network loopback --times 1 "leader is"   a first look: the faults with these words in their names
#   ops/faults.sh --times 1 --seconds 60 --transfers 8189 frozen   the longest pause in a minute, with requests of 1 MiB
#
# A table in Markdown. The exit status is 1 if clients waited longer than they should. Needs root, to make networks and
# disks of its own, of which nothing is left. What is measured, and how: tests/lab/src/faults.rs.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"
# shellcheck source=ops/prepare.sh
. "$root/ops/prepare.sh"

prepare_build
need ip:iproute2 nft:nftables mkfs.ext4:e2fsprogs
build --bins
as_root "$CARGO_TARGET_DIR/release/jangbu-faults" "$@"
