"""`pyetcd discovery`: a public discovery service through which new clusters find their members.

    GET /new?size=3      creates a token and returns its URL, for `--discovery`
    GET /TOKEN           lists the registered members; add ?wait=true&recursive=true to watch
    PUT /TOKEN/ID        registers a member, once; DELETE removes the registration

A token is a directory in an etcd v2 store, whose responses are relayed to the client. Clients can
only write member registrations, which are limited in number, size and rate. A token expires a fixed
time after it is created. Its TTL is never refreshed, because members that are watching the token
would mistake the refresh for a registration.
"""
