"""Carries v3 messages over gRPC (`grpc.py`) and as JSON (`gateway.py`).

Services see neither protocol, only the `Call` interface in `call.py`.
"""
