#!/bin/busybox sh
# Loads what the disk needs, and goes on there.
/bin/busybox mount -t devtmpfs dev /dev
/bin/busybox unxz /disk.ko.xz && /bin/busybox insmod /disk.ko
until /bin/busybox mount -t ext4 /dev/vda /disk 2>/dev/null; do /bin/busybox sleep 0.1; done
/bin/busybox umount /dev
exec /bin/busybox switch_root /disk /guest/init
