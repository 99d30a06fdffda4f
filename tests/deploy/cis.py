"""The etcd section of the CIS Kubernetes Benchmark, applied to a member's variables."""

from collections.abc import Mapping


def failed_checks(variables: Mapping[str, str]) -> list[str]:
    """Return the numbers of the checks that fail. Whether a CA is dedicated cannot be checked."""
    passed = {
        "2.1": {"ETCD_CERT_FILE", "ETCD_KEY_FILE"} <= variables.keys(),
        "2.2": variables.get("ETCD_CLIENT_CERT_AUTH") == "true",
        "2.3": "ETCD_AUTO_TLS" not in variables,
        "2.4": {"ETCD_PEER_CERT_FILE", "ETCD_PEER_KEY_FILE"} <= variables.keys(),
        "2.5": variables.get("ETCD_PEER_CLIENT_CERT_AUTH") == "true",
        "2.6": "ETCD_PEER_AUTO_TLS" not in variables,
        "2.7": "ETCD_TRUSTED_CA_FILE" in variables,
    }
    return [number for number, has_passed in passed.items() if not has_passed]
