"""A program for each client library. Go's is in `scripts/harness/go_client/driver`.

A driver's arguments are the members' URLs. Its environment has `KEY`, `MEMBER_IDS`, and, for a
secure cluster, `CA_FILE` and root's `PASSWORD`. It runs one client per member, which

1. connects to that member, watches `KEY`, and reports `ready`;
2. waits until the standard input is closed, so that all trials have the same timing;
3. attaches the key `KEY/CLIENT` to a lease that it keeps alive, and reports `leased`;
4. writes and reads `KEY` until it is killed.

A report is a line of `CLIENT KIND DETAIL`, where CLIENT counts from 0. The other kinds are
`request`, `ok` and `failed` with the operation, `event` with the key's version, `lease-lost` and
`watch-ended`. The drivers in other languages repeat the constants of `protocol.py`.
"""
