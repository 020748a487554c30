# Runs a command as a privileged container would: in a group of its own, which it takes for the root of all groups.
contained() {
    echo '+cpu +memory +pids' > /sys/fs/cgroup/cgroup.subtree_control
    mkdir -p /sys/fs/cgroup/container
    (
        echo 0 > /sys/fs/cgroup/container/cgroup.procs
        exec /usr/bin/unshare --cgroup --mount sh -c "umount /sys/fs/cgroup && mount -t cgroup2 cgroup2 /sys/fs/cgroup || exit; $1"
    )
}
