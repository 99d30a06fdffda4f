"""The commands of etcdctl 3.5.

`connection` calls the v3 API and converts errors, and `output` prints the responses.
"""
