"""The commands of etcdctl 2, built on `pyetcd.client.v2`.

The `connection` module creates the client and maps errors to etcdctl 2's messages and exit codes.
"""
