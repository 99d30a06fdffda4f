"""Prints responses in the three output formats of etcdctl 2."""

from typing import Any

import click

from pyetcd.client.v2 import Event, Node
from pyetcd.protocol.v2_errors import go_json


def show_event(event: Event, form: str) -> None:
    """Print the result of a key request, or a watch event."""
    if form == "simple":
        click.echo(_simple(event))
    elif form == "extended":
        click.echo(_extended(event))
    elif form == "json":
        previous = None if event.prev_node is None else _node(event.prev_node)
        click.echo(
            go_json({"action": event.action, "node": _node(event.node), "prevNode": previous})
        )
    else:
        click.echo(f"Unsupported output format: {form}", err=True)


def _simple(event: Event) -> str:
    if event.action != "delete":
        return event.node.value
    return f"PrevNode.Value: {event.prev_node.value if event.prev_node else ''}"


def _extended(event: Event) -> str:
    lines = [
        f"Key: {event.node.key}",
        f"Created-Index: {event.node.created_index}",
        f"Modified-Index: {event.node.modified_index}",
    ]
    if event.prev_node is not None:
        lines.append(f"PrevNode.Value: {event.prev_node.value}")
    lines += [f"TTL: {event.node.ttl}", f"Index: {event.etcd_index}"]
    if event.action != "delete":
        lines += ["", event.node.value]
    return "\n".join(lines)


def _node(node: Node) -> dict[str, Any]:
    """Return the fields of a node in the order that etcdctl prints them."""
    fields: dict[str, Any] = {"key": node.key}
    if node.is_dir:
        fields["dir"] = True
    fields["value"] = node.value
    fields["nodes"] = [_node(child) for child in node.nodes] or None
    fields["createdIndex"] = node.created_index
    fields["modifiedIndex"] = node.modified_index
    if node.expiration:
        fields["expiration"] = node.expiration
    if node.ttl:
        fields["ttl"] = node.ttl
    return fields
