# shellcheck shell=sh
# Runs a command in the system $1, with the directory $2 at /state. $3 has the controllers for
# version 1 of cgroups, and is empty for version 2. $4 says whether the network is the host's.
# confinement.py has created the other namespaces.
system=$1 state=$2 controllers=$3 network=$4
shift 4
mount --bind "$system" "$system"
cd "$system" || exit
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
for directory in run dev sys/fs/cgroup; do mount -t tmpfs -o mode=755 tmpfs $directory; done
for device in null zero full random urandom tty; do touch dev/$device; mount --bind /dev/$device dev/$device; done
mkdir -p dev/pts dev/shm state host
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx /proc/self/fd dev
for name in $controllers; do mkdir "sys/fs/cgroup/$name"; mount -t cgroup -o "$name" cgroup "sys/fs/cgroup/$name"; done
if [ -z "$controllers" ]; then
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    mkdir sys/fs/cgroup/init
    echo 0 > sys/fs/cgroup/init/cgroup.procs
    sed 's/[^ ]*/+&/g' sys/fs/cgroup/cgroup.controllers > sys/fs/cgroup/cgroup.subtree_control
fi
# The command may change no kernel setting, except those of a network of its own.
mount --bind proc/sys proc/sys
if [ "$network" = host ]; then
    cat /etc/resolv.conf > run/resolv.conf
else
    mount --bind proc/sys/net proc/sys/net
    echo nameserver 127.0.0.1 > run/resolv.conf
fi
mount -o remount,bind,ro proc/sys
mount --bind run/resolv.conf etc/resolv.conf
echo 127.0.0.1 localhost > etc/hosts
mount --bind "$state" state
pivot_root . host
cd /
umount --lazy /host
mount --make-rshared /
exec env -i PATH=/usr/sbin:/usr/bin catatonit -- "$@"
