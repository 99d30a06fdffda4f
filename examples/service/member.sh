# Runs a member that `pyetcd init` has prepared, without installing it: sh member.sh node1
set -eu
mkdir -p "backups/$1"
settings=$(sed -e "s|=/etc/pyetcd/|=cluster/$1/|" \
               -e "s|=/var/lib/pyetcd/|=data/|" \
               -e "s|=/var/backups/pyetcd|=backups/$1|" "cluster/$1/pyetcd.env")
exec env $settings pyetcd 2>>"$1.log"
