"""etcd's v2 API: a tree of keys with history and watches, as well as users and roles.

    api/          HTTP handlers: request -> command, result -> response
    commands.py   the log entries that change keys and users
    state.py      executes commands; `pyetcd.server` calls it on every member
    store/        the key store
    users.py      users, roles and permissions
    stats.py      the JSON responses for `/v2/stats`

Everything except `api` is deterministic and does no I/O. Begin with `state.py`.
"""
