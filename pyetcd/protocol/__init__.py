"""What the client and the server share.

proto/          etcd's definitions of the v3 messages, methods and HTTP paths
messages/       one class for each message, generated from `proto`
framing/        HTTP/2 frames and HPACK
v2_errors.py    the errors of the v2 API
v3_errors.py    the errors of the v3 API, and their gRPC status codes
majority.py     how many members form a quorum
renewals.py     how a client marks a lease renewal that nobody waits for
open_access.py  the warnings about an API that requires no login
"""
