"""Loads, verifies, generates and reloads certificates and keys. Start with `tls.py`."""
