#!/usr/bin/env bash
# Builds and runs `jangbu-lab`, and installs what the experiment needs. Use an idle machine.
#
#   bench/lab/run.sh compare             against PostgreSQL, and TigerBeetle if it is on the PATH; up to 20 GB of disk
#   bench/lab/run.sh overload            a traffic spike, through libraries and plain clients; needs two CPUs and root
#   bench/lab/run.sh faults              how long clients wait when a network, a disk or a process fails; needs root
#   bench/lab/run.sh soak                an hour of rides under faults, with a backup and the SQL copy; needs root
#   bench/lab/run.sh distance            latency, throughput and failover with 2 to 60 ms between the data centres
#   bench/lab/run.sh drill PLAN          an outage scenario from bench/drills; drops packets if run as root
#   bench/lab/run.sh scalability         a reconnection storm; cost, restart, replacement and restore
#                                        with a long history; 30 GB of disk
#
# Each experiment supports --help.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
# shellcheck source=tests/prepare.sh
. "$root/tests/prepare.sh"

# sudo replaces the PATH, on which the lab must find PostgreSQL, Prometheus, Go and the other languages.
as_root_with_path() { as_root env "PATH=$PATH" "$@"; }

# PostgreSQL refuses to run as root, and no other user can reach the tools in root's home directory.
use_postgres() {
    [ "$(id -u)" -ne 0 ] || tools=/var/cache/jangbu/tools
    use_tools postgres:postgresql
}

prepare_build
launcher='exec'
case " $* " in
    *" --help "* | *" -h "*) ;;
    *" compare "*) need python3; use_postgres; use_venv bench/lab ;;
    *" overload "*) need python3 javac:default-jdk-headless; use_node; use_go; launcher=as_root_with_path ;;
    *" faults "*) need ip:iproute2 nft:nftables mkfs.ext4:e2fsprogs strace faketime; launcher=as_root ;;
    *" soak "*)
        need ip:iproute2 nft:nftables mkfs.ext4:e2fsprogs
        need_unpacked prometheus:prometheus
        use_postgres
        launcher=as_root_with_path
        ;;
    *" drill "*) [ "$(id -u)" -ne 0 ] || need ip:iproute2 nft:nftables ;;
esac
# A load generator at the tests' level of optimization would take CPU time from the systems that it measures.
(cd "$root" && build --bins --config profile.release.package.jangbu-lab.opt-level=3)
# The lab starts the programs in its own directory.
programs=$CARGO_TARGET_DIR/lab
mkdir -p "$programs"
ln -f "$CARGO_TARGET_DIR"/release/{jangbu,jangbud,jangbu-{lab,publish,vouchers}} "$programs"
case " $* " in
    # `faults` and `soak` are tests of recovery, and don't justify a second build.
    *" --help "* | *" -h "* | *" faults "* | *" soak "*) ;;
    *)
        (cd "$root" && BUILD_PROFILE=dist build --bin=jangbud)
        ln -f "$CARGO_TARGET_DIR/dist/jangbud" "$programs"
        ;;
esac
"$launcher" "$programs/jangbu-lab" "$@"
