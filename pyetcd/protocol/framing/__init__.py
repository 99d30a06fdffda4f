"""The wire format of HTTP/2, which the server in `http` and the client in `client.grpc` share.

frames.py         frame types, flags and error codes
hpack.py          header compression
header_memory.py  how much memory a server charges for decoded headers
"""
