"""Tells the user of a v3 command when the key they want is in the separate v2 keyspace."""

from typing import Any
from urllib.parse import quote

from pyetcd.client.errors import ClientError
from pyetcd.client.request import EndpointRequest, json_object
from pyetcd.ctl import shell
from pyetcd.ctl.v3.connection import ClusterClient


async def note_on_v2(cluster: ClusterClient, key: bytes, command: str) -> str:
    """Return a note if the v2 API has a key or nonempty directory of this name; otherwise "".

    `command` is the v2 command to suggest.
    """
    path = "/" + key.decode(errors="surrogateescape").strip("/\0")
    try:
        node = await read_v2_node(cluster, path)
    except ClientError:
        return ""
    if not node or (node.get("dir") and not node.get("nodes")):
        return ""
    if node.get("dir"):
        command = {"get": "ls", "rm": "rm --recursive"}[command]
    typed = f"ETCDCTL_API=2 pyetcdctl {command} {shell.quote(path)}"
    return f"Note: the v2 API, which has separate keys, has {path}; run: {typed}"


async def read_v2_node(cluster: ClusterClient, path: str) -> dict[str, Any]:
    """Return a key or directory of the v2 API, or {} if there is none. Raises ClientError.

    Do not use `cluster` afterwards, because this replaces its v3 token with basic authentication.
    """
    user = cluster.endpoints.credentials
    cluster.endpoints.authorization = user.header() if user else ""
    request = EndpointRequest("GET", f"/v2/keys{quote(path, errors='surrogateescape')}")
    answer = await cluster.endpoints.send(request)
    node = json_object(answer.body).get("node") if answer.status == 200 else None
    return node if isinstance(node, dict) else {}
