#!/bin/sh
# Boots systemd as PID 1 on a throwaway overlay of this machine: `boot.sh EMPTY_DIRECTORY PACKAGE...`.
# machine.py runs it in new mount, pid, network, cgroup, uts and ipc namespaces. The packages appear in /packages.
# No unit or generator of the machine is visible and the kernel's settings are read-only, so nothing outlives the namespaces.
set -eu
[ $$ -eq 1 ] || {
    echo "boot.sh: must be PID 1 of its own namespaces" >&2
    exit 1
}
place=$1
shift
mount -t tmpfs tmpfs "$place"
cd "$place"
mkdir changes work root changes/packages
cp "$@" changes/packages
mount -t overlay overlay -o lowerdir=/,upperdir=changes,workdir=work root

for directory in dev run tmp mnt etc/systemd usr/lib/systemd/system usr/lib/systemd/system-generators; do
    mount -t tmpfs -o mode=755 tmpfs "root/$directory"
done
chmod 1777 root/tmp
for device in null zero full random urandom tty; do
    cp -a "/dev/$device" root/dev
done
mkdir root/dev/pts root/dev/shm
mount -t devpts -o newinstance,ptmxmode=666 devpts root/dev/pts
ln -s pts/ptmx root/dev/ptmx
mount -t proc proc root/proc
mount --bind -o ro root/proc/sys root/proc/sys
mount -t sysfs -o ro sysfs root/sys
mount -t cgroup2 cgroup2 root/sys/fs/cgroup

for target in sysinit basic multi-user network-online; do
    printf '[Unit]\nDefaultDependencies=no\n' >"root/usr/lib/systemd/system/$target.target"
done
# There is no journal.
mkdir -p root/etc/systemd/system/service.d
printf '[Service]\nStandardOutput=append:/run/services.log\n' >root/etc/systemd/system/service.d/log.conf

cd root
pivot_root . mnt
umount --lazy /mnt
exec setpriv --bounding-set=-sys_time,-sys_module,-sys_boot,-sys_rawio,-syslog,-audit_control,-mac_admin \
    env -i container=rookery-test /lib/systemd/systemd --unit=multi-user.target --log-target=null
