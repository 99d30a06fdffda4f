"""Tells the user of a v3 command when the key they want is in the separate v2 keyspace."""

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
    request = EndpointRequest("GET", f"/v2/keys{quote(path, errors='surrogateescape')}")
    user = cluster.endpoints.credentials
    # The v2 API takes passwords, not tokens. No request follows, so the token is not restored.
    cluster.endpoints.authorization = user.header() if user else ""
    try:
        answer = await cluster.endpoints.send(request)
        node = json_object(answer.body).get("node") if answer.status == 200 else None
    except ClientError:
        return ""
    if not isinstance(node, dict) or (node.get("dir") and not node.get("nodes")):
        return ""
    if node.get("dir"):
        command = {"get": "ls", "rm": "rm --recursive"}[command]
    typed = f"ETCDCTL_API=2 pyetcdctl {command} {shell.quote(path)}"
    return f"Note: the v2 API, which has separate keys, has {path}; run: {typed}"
