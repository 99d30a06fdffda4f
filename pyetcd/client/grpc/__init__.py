"""Sends v3 requests as gRPC, on one HTTP/2 connection to each endpoint that is in use.

    protocol.py    HTTP/2 and gRPC's framing, without I/O
    methods.py     turns a request into a call, and the call's outcome into a response
    transport.py   connects, and falls back to the JSON gateway where gRPC does not get through
    blocking.py    that transport without an event loop, for pyetcdctl
    in_loop.py     that transport in an event loop
    link.py        chooses or opens the connection for each call to one endpoint
    channel.py     one connection in an event loop: timeouts, and whether its member is alive

Requests and responses keep the form that they have in the JSON gateway, so the code above
`pyetcd.client.endpoints` is the same for both protocols.
"""
