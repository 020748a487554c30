#!/bin/sh
# The first process of the guest: mounts what every machine has, loads modules, runs /guest/job and switches the machine off.
export PATH=/usr/sbin:/usr/bin HOME=/root
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
mkdir -p /dev/pts /dev/shm /dev/mqueue
mount -t devpts devpts /dev/pts
mount -t tmpfs shm /dev/shm
mount -t mqueue mqueue /dev/mqueue
mount -t tmpfs run /run
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t securityfs security /sys/kernel/security
ln -s /proc/self/fd /dev/fd
for number in 0:stdin 1:stdout 2:stderr; do ln -s /proc/self/fd/${number%:*} /dev/${number#*:}; done
mkdir -p /run/netns
ip link set lo up
hostname guest
echo guest > /etc/hostname
echo "127.0.0.1 localhost guest" > /etc/hosts
echo ID=debian > /etc/os-release
touch /etc/resolv.conf
mkdir -p /mnt /var
rm -rf /var/run
ln -s /run /var/run
# What a machine has loaded by the time that a service starts. Others come when the kernel asks for them.
for module in overlay bridge veth nf_tables; do modprobe $module; done
echo "guest: up"
. /guest/job
echo "guest: done"
busybox poweroff -f
