#!/bin/sh
# Runs a command that must leave no trace. trials.py has created the namespaces.
#
#     sandbox.sh SCRATCH FILE COMMAND...
#
# Standard input replaces FILE. Changes to the working directory and to /tmp stay in memory,
# and everything else is read-only. If FILE is "", the command may also write to SCRATCH/kept.
# This guards against accidents only, since the command is still root, as the installer's tests require.
set -eu
trap 'exit 125' EXIT
[ $$ = 1 ] || { echo "sandbox.sh must not run outside new namespaces" >&2; exit; }
scratch=$1 file=$2
shift 2

writable=$(findmnt --list --noheadings --options rw --output TARGET)
echo "$writable" | while read -r path; do mount -o remount,bind,ro "$path"; done
mount -t proc proc /proc
mount --bind -o ro /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,rw /proc/sys/net
mount -t sysfs -o ro sysfs /sys

# A read-only mount protects neither the sockets of services nor disks, so these are hidden.
mount -t tmpfs -o size=1g,mode=755 tmpfs /run
mkdir /run/scratch /run/dev /run/dev/pts /run/dev/shm
(cd /dev && cp -a null zero full random urandom tty fd stdin stdout stderr /run/dev)
mount --bind /run/dev /dev
mount -t devpts -o newinstance,ptmxmode=666 devpts /dev/pts
ln -s pts/ptmx /dev

# overlay SOURCE TARGET
overlay() {
    upper=$(mktemp -d -p /run) work=$(mktemp -d -p /run)
    chmod --reference="$1" "$upper"
    mount -t overlay -o "lowerdir=$1,upperdir=$upper,workdir=$work" overlay "$2"
}
mount --bind "$scratch" /run/scratch
overlay /tmp /tmp
overlay . "$PWD"
mount --bind /run/scratch/kept "$scratch/kept"
export TMPDIR="$scratch/tmp"
mount -t tmpfs -o size=4g tmpfs "$TMPDIR"

cd "$PWD"
if [ "$file" ]; then cat > "$file"; else mount -o remount,bind,rw "$scratch/kept"; fi
ip link set lo up

trap - EXIT
# A mutant may allocate without end. The shell remains process 1, which reaps orphans.
prlimit --data=$((4 << 30)) --core=0 "$@" || exit
