"""etcd's v2 API: a tree of keys with history and watches, as well as users and roles.

    api/          HTTP handlers: request -> command, result -> response
    commands.py   the log entries that change keys and users
    state.py      executes commands; `pyetcd.server` calls it on every member
    store/        the key store
    users.py      users, roles and permissions
    trimming.py   keeps the event history within its budget
    shared_root.py
                  the root user of a cluster that has one root password for both APIs

Everything except `api` and `trimming.py` is deterministic and does no I/O. Begin with `state.py`.
"""
