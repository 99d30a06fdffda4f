"""Issues certificates for `raft.Server`."""

from pathlib import Path

import trustme

from raft import TLS


def issue(authority: trustme.CA, directory: Path) -> TLS:
    """Write the files of one server."""
    directory.mkdir(exist_ok=True)
    certificate = authority.issue_cert("127.0.0.1")
    certificate.cert_chain_pems[0].write_to_path(directory / "server.crt")
    certificate.private_key_pem.write_to_path(directory / "server.key")
    authority.cert_pem.write_to_path(directory / "authority.crt")
    return TLS(directory / "server.crt", directory / "server.key", directory / "authority.crt")
