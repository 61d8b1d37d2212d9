#!/usr/bin/env bash
# isolate.sh CGROUP NETWORK COMMAND...: runs a command as the first process of new namespaces, in an existing cgroup.
# NETWORK is `--net` for a new network namespace, or `--keep-net`.
set -euo pipefail

if [ $$ -ne 1 ]; then
    echo $$ >"$1/cgroup.procs"
    namespaces=(--mount --pid --uts --ipc --cgroup)
    [ "$2" = --keep-net ] || namespaces+=(--net)
    exec unshare "${namespaces[@]}" --fork --kill-child --propagation private --mount-proc "$0" "$@"
fi

# Hide the machine's cgroups and sockets, and make its kernel settings read-only.
umount --lazy /sys
mount --types sysfs --options ro sysfs /sys
mount --types cgroup2 cgroup2 /sys/fs/cgroup
mount --types tmpfs tmpfs /run
for settings in /proc/sys/{fs,kernel,vm}; do
    mount --bind --options ro "$settings" "$settings"
done
exec "${@:3}"
