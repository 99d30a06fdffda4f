#!/bin/sh
# Installs the member in this folder as a systemd service:
#
#     sudo sh install.sh [SOURCE]
#
# If /opt/pyetcd has no pyetcd yet, it is installed from SOURCE: a source archive, clone or wheel.
# Run the script again to install new certificates or a new member list. It keeps all other
# settings, overwrites no file that it did not install, and never restarts a running member.
set -eu
umask 022
folder=$(dirname "$0")
settings=/etc/pyetcd.env
unit=/etc/systemd/system/pyetcd.service
# The checksums of the files that this script has installed
record=/etc/pyetcd/installed.sha256
member_files="ca.pem peer-ca.pem server.pem server-key.pem peer.pem peer-key.pem root-password"
client_files="pyetcdctl.endpoints ca.pem client.pem"
changed=

fail() { echo "install.sh: $*" >&2; exit 1; }

# setting NAME FILE: prints the value of ETCD_NAME in an environment file.
setting() { sed -n "s/^ETCD_$1=//p" "$2" | tail -n 1 | tr -d "\"'\r"; }

# replace FILE TARGET OWNER MODE: replaces the target atomically, since the member may be reading it.
replace() {
    cmp -s "$folder/$1" "$2" && return
    install -o "$3" -m "$4" "$folder/$1" "$2.new"
    (umask 077; echo "$(sha256sum < "$2.new") $2" >> $record)
    mv "$2.new" "$2"
    echo "installed $2"
    changed=yes
}

# require_own FILE TARGET: fails if replacing the target would destroy someone else's file.
require_own() {
    [ ! -e "$2" ] || cmp -s "$folder/$1" "$2" || grep -qsxF "$(sha256sum < "$2") $2" $record ||
        fail "$2 was not installed by this script, or has been edited; to replace it, move it away"
}

# keep FILE TARGET MODE: installs a file only once, since it may have been edited on this machine.
keep() {
    [ -e "$2" ] || replace "$1" "$2" root "$3"
    cmp -s "$folder/$1" "$2" || echo "kept $2, which differs from $folder/$1"
}

[ "$(id -u)" = 0 ] || fail "run this script as root, for example with sudo"
command -v systemctl >/dev/null || fail "this machine has no systemd"

# Refuse a folder that is meant for another machine or cluster.
name=$(setting NAME "$folder/pyetcd.env")
for path in $settings $unit /etc/pyetcd/member; do
    [ ! -e $path ] || cmp -s "$folder/member" /etc/pyetcd/member ||
        fail "$path belongs to a different member or cluster; to replace that member, stop it," \
            "and move $settings, /etc/pyetcd, $unit, its data directory and its backups away"
done
for file in $member_files; do require_own $file /etc/pyetcd/$file; done
for file in $client_files client-key.pem; do require_own $file /etc/pyetcd/client/$file; done
[ ! -e $unit.d/backups.conf ] || grep -q '^# Written by install.sh' $unit.d/backups.conf ||
    fail "$unit.d/backups.conf was not written by this script; rename it"
address=$(setting LISTEN_PEER_URLS "$folder/pyetcd.env" | sed 's,^https://,,; s,:[0-9]*$,,' | tr -d '[]')
case $address in 0.0.0.0 | localhost) ;; *)
    ! command -v ip >/dev/null || ip route get "$address" 2>/dev/null | grep -q ^local ||
        fail "$name needs the address $address, which this machine does not have"
esac

backups=$(setting BACKUP_DIR "$([ -e $settings ] && echo $settings || echo "$folder/pyetcd.env")")
if [ -x /opt/pyetcd/bin/pyetcd ]; then
    [ $# = 0 ] || echo "kept the pyetcd in /opt/pyetcd; upgrade it with /opt/pyetcd/bin/pip"
else
    [ $# != 0 ] || fail "pyetcd is not in /opt/pyetcd yet; pass the path of its source archive"
    [ -e "$1" ] || fail "$1: no such file or directory"
    if command -v apt-get >/dev/null; then
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -qq -y gcc libc6-dev python3-dev python3-venv
    fi
    echo "compiling pyetcd, which takes a few minutes"
    python3 -m venv /opt/pyetcd
    case $backups in s3://*) extras='[s3]' ;; *) extras= ;; esac
    PYETCD_COMPILE=1 /opt/pyetcd/bin/pip install --quiet --no-cache-dir "$(realpath "$1")$extras"
fi
[ -e /usr/local/bin/pyetcdctl ] || ln -sf /opt/pyetcd/bin/pyetcdctl /usr/local/bin/

id pyetcd >/dev/null 2>&1 ||
    useradd --system --user-group --home-dir /var/lib/pyetcd --shell /usr/sbin/nologin pyetcd

case $backups in /*)
    [ -e "$backups" ] || install -d -o pyetcd -g pyetcd -m 700 "$backups"
    runuser -u pyetcd -- test -w "$backups" ||
        fail "the user pyetcd cannot write backups to $backups; change the directory's owner"
    mkdir -p $unit.d
    printf '# Written by install.sh\n[Service]\nReadWritePaths=-%s\n' "$backups" > $unit.d/backups.conf
esac

mkdir -p /etc/pyetcd/client
replace member /etc/pyetcd/member root 644
for file in $member_files; do
    replace $file /etc/pyetcd/$file pyetcd 400
done
# pyetcdctl uses these files by default. The key logs in as root.
for file in $client_files; do
    replace $file /etc/pyetcd/client/$file root 644
done
replace client-key.pem /etc/pyetcd/client/client-key.pem root 600

# A member that has lost its data looks for its cluster in this list, so it must be current.
members=$(setting INITIAL_CLUSTER "$folder/pyetcd.env")
if [ -e $settings ] && [ "$(setting INITIAL_CLUSTER $settings)" != "$members" ]; then
    sed -i "s|^ETCD_INITIAL_CLUSTER=.*|ETCD_INITIAL_CLUSTER=$members|" $settings
    echo "updated the member list in $settings"
    changed=yes
fi
keep pyetcd.env $settings 600
keep pyetcd.service $unit 644
[ "$changed" ] || echo "nothing changed; if you expected new files, copy the folder here again"

systemctl daemon-reload
echo "starting $name unless it is running; if this takes long, see journalctl -u pyetcd"
systemctl enable --now pyetcd
echo "$name is running; now delete the copied folder $folder, which holds root's key and password"
