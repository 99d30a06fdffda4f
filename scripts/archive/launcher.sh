#!/bin/sh
# Runs @NAME@ on the Python in this directory. It exports no variables, because the programs that
# @NAME@ starts would inherit them.

# Without links, so that a running program keeps its modules when a link moves to another release
_pyetcd_home=$(
    file=$0
    [ ! -L "$file" ] || file=$(readlink -f -- "$file")
    case $file in /*) ;; *) file=./$file ;; esac
    cd -P "${file%/*}/" && pwd
)
if [ ! -f "$_pyetcd_home/libexec/@NAME@" ]; then
    echo "@NAME@: $0 needs the other files of its archive; keep the unpacked directory together," \
        "and link to the command instead of copying it: ln -sf DIRECTORY/@NAME@ $0" >&2
    exit 127
fi
exec "$_pyetcd_home/bin/python" -I -B "$_pyetcd_home/libexec/@NAME@" "$@"
