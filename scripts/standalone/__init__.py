"""Packages `raft`, the client and the `etcd3` alias as distributions of their own.

pyetcd-server contains the same code, and uninstalling one distribution must not delete another's
files. So each keeps its copy in a folder of its own, such as `pyetcd_raft/raft`, which a .pth file
adds to the search path.

    redirect.py        finds that copy where .pth files are ignored, as after `pip install --target`
    search_path.py     hides the redirect everywhere else
    source_archive.py  builds a source archive from the files of a wheel
    alias_version.py   the version of the alias
"""
