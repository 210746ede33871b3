# What the scripts of the test Kubernetes have in common. Sourced, not run.
# shellcheck shell=bash disable=SC2034 # the scripts use the variables

NODES=(1 2 3)
CONTROL_PLANE=10.200.0.1
SERVICES_SUBNET=10.96.0.0/16
node_address() { echo "10.200.0.1$1"; }
pods_subnet() { echo "10.244.$1.0/24"; }

CGROUP_CONTROLLERS=(cpu cpuacct cpuset memory devices freezer blkio pids systemd)

# The options of `unshare` that make a machine, apart from its network.
NEW_NAMESPACES=(--mount --pid --cgroup --uts --ipc --fork --kill-child --mount-proc)

# Repeats a command until it succeeds. After four minutes a last attempt shows its error.
wait_for() {
    local deadline=$((SECONDS + 240))
    while [ "$SECONDS" -lt "$deadline" ]; do
        if "$@" >/dev/null 2>&1; then return 0; fi
        sleep 0.5
    done
    "$@"
}

# Moves this shell into a child with the given name of each of its cgroups, and prints their directories. The limits of
# the present cgroups go on applying.
enter_cgroups() {
    local controller parent
    for controller in "${CGROUP_CONTROLLERS[@]}"; do
        parent=/sys/fs/cgroup/$controller$(sed -nE "s/^[0-9]+:(name=)?$controller://p" /proc/self/cgroup)
        mkdir "$parent/$1"
        echo "$parent/$1"
        if [ "$controller" = cpuset ]; then
            cat "$parent/cpuset.cpus" >"$parent/$1/cpuset.cpus"
            cat "$parent/cpuset.mems" >"$parent/$1/cpuset.mems"
        fi
        echo "$BASHPID" >"$parent/$1/cgroup.procs"
    done
}

# Gives a new machine an empty /run, and a read-only /sys that shows only the machine's own cgroups.
mount_private_directories() {
    local controller
    if [ $$ -ne 1 ]; then
        echo "error: $0 would change the host; only run.sh may start it" >&2
        exit 2
    fi
    mount -t tmpfs tmpfs /run
    umount --recursive /sys/fs/cgroup
    umount --lazy /sys
    mount -t sysfs -o ro sysfs /sys
    mount -t tmpfs tmpfs /sys/fs/cgroup
    for controller in "${CGROUP_CONTROLLERS[@]}"; do
        mkdir "/sys/fs/cgroup/$controller"
        mount -t cgroup -o "${controller/systemd/none,name=systemd}" cgroup "/sys/fs/cgroup/$controller"
    done
}

# Keeps a machine's first process alive, and reaps the orphans that it inherits.
idle() {
    while true; do sleep 3600; done
}
