"""TLS contexts with a fixed certificate."""

import ssl
from pathlib import Path

# Made for these tests and good for nothing else: 127.0.0.1, signed by itself, until 2100.
KEY_AND_CERTIFICATE = """\
-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg1rqHnWQvRwhw9Phb
QxKsGelWPW1NICt6RUliUF5KNkahRANCAATkM5LNEc5W80Wq8oo5cV18TxdpbPJt
kgCYo8vIfOlbBnY9dRgeVFts0m2kx9o18X28sl9fJTdrXP/R1XeHcjDy
-----END PRIVATE KEY-----
-----BEGIN CERTIFICATE-----
MIIBYDCCAQagAwIBAgIBATAKBggqhkjOPQQDAjAWMRQwEgYDVQQDDAtweWV0Y2Qg
dGVzdDAgFw0wMDAxMDEwMDAwMDBaGA8yMTAwMDEwMTAwMDAwMFowFjEUMBIGA1UE
AwwLcHlldGNkIHRlc3QwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAATkM5LNEc5W
80Wq8oo5cV18TxdpbPJtkgCYo8vIfOlbBnY9dRgeVFts0m2kx9o18X28sl9fJTdr
XP/R1XeHcjDyo0MwQTAPBgNVHREECDAGhwR/AAABMA8GA1UdEwEB/wQFMAMBAf8w
HQYDVR0OBBYEFBE5ljU4/kpfJqoS80Gg23Voxg3rMAoGCCqGSM49BAMCA0gAMEUC
IFU0GnTdriV6htfcNGxCqTARcQVEfp0pmjZ1uoB34tRMAiEA079WxB7MHs2l62tU
SbYAzkVDXyx5K2Aw0MOUoCZ5/Po=
-----END CERTIFICATE-----
"""


def contexts(pem: Path, *, trust: bool) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """The server's and the client's side; both show a certificate and want to see one."""
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=pem)
    server.verify_mode = ssl.CERT_REQUIRED
    client = ssl.create_default_context(cafile=pem if trust else None)
    for context in (server, client):
        context.load_cert_chain(pem)
    return server, client
