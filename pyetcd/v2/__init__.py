"""The v2 API of etcd: keys in a tree, with history and watches; users and roles.

    api/          HTTP handlers: request -> command, result -> response
    commands.py   the log entries that change keys and users
    state.py      executes commands; `pyetcd.server` calls it on every member
    store/        the keys
    users.py      users, roles and permissions
    stats.py      the documents of `/v2/stats`

Everything except `api` is deterministic and does no I/O. Begin with `state.py`.
"""
