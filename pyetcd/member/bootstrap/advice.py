"""Advice for the operator when the flags of a first start conflict with a running cluster."""

from typing import Final

from pyetcd.base.parsers.urls import Urls, format_urls_map, is_secure
from pyetcd.config import Config
from pyetcd.config.flags import AUTO
from pyetcd.member.bootstrap.remote import RemoteCluster
from pyetcd.server.cluster.membership import Member
from pyetcd.server.startup.identity import BootstrapError

_AUTO: Final = "--initial-cluster-state auto, so that the member replaces itself"


def already_bootstrapped(entry: Member, config: Config, remote: RemoteCluster) -> BootstrapError:
    """Return the error for a member that has run before and has lost its log.

    `entry` is the member as the running cluster lists it.
    """
    return BootstrapError(
        f"member {entry.id:x} has already been bootstrapped, but {config.data_dir} has no log of"
        f" it; set its previous --data-dir, or {_AUTO}, or {how_to_replace(entry, config, remote)}"
        ". A replacement needs a quorum: if most members have lost their data, restore a backup"
        " instead, or start a surviving member with --force-new-cluster"
    )


def how_to_join(config: Config, own_urls: Urls, remote: RemoteCluster) -> str:
    """Return advice on how this member can join a running cluster.

    `own_urls` are this member's peer URLs in `--initial-cluster`.
    """
    members = remote.members
    for entry in members:
        if entry.peer_urls == own_urls:
            if entry.client_urls:  # The member has run before.
                return f"set {_AUTO}, or {how_to_replace(entry, config, remote)}"
            return f"set {_flags(config, own_urls, remote)}"
    namesakes = [url for other in members for url in other.peer_urls if url in own_urls]
    if namesakes:
        return (
            f"--initial-cluster gives the name {config.name} to several members, of which one runs"
            f" at {namesakes[0]}; choose a different --name for this one, and use it in"
            " --initial-cluster"
        )
    listed = {url for urls in config.initial_cluster.values() for url in urls}
    for other in members:
        if not other.client_urls and listed.isdisjoint(other.peer_urls):
            added = ",".join(other.peer_urls)
            correct = f"{_command(remote)} update {other.id:x} --peer-urls={','.join(own_urls)}"
            if set(map(is_secure, own_urls)) != set(map(is_secure, other.peer_urls)):
                return f"member {other.id:x} was added with {added}; correct that: {correct}"
            return (
                f"member {other.id:x} was added with other peer URLs and has not started yet; set"
                f" --initial-advertise-peer-urls {added}"
                f" {_flags(config, other.peer_urls, remote)}, or correct them: {correct}"
            )
    # With --initial-cluster-state=auto, this member waits to be added instead of exiting.
    is_waiting = config.initial_cluster_state == AUTO
    end = "it joins automatically" if is_waiting else "start it with the flags that this prints"
    return (
        f"add this member first: {_command(remote)} add {config.name}"
        f" --peer-urls={','.join(own_urls)}; then {end}"
    )


def how_to_replace(entry: Member, config: Config, remote: RemoteCluster) -> str:
    """Return the commands that remove a member without data and add it again."""
    command = _command(remote, besides=entry.id)
    return (
        f"replace the member: {command} remove {entry.id:x}; {command} add {config.name}"
        f" --peer-urls={','.join(entry.peer_urls)}; then start it with the flags that this prints"
    )


def _flags(config: Config, own_urls: Urls, remote: RemoteCluster) -> str:
    """Return the flags needed to join the cluster as the member that was added at `own_urls`."""
    urls_map: dict[str, Urls] = {}
    for other in remote.members:
        name = config.name if other.peer_urls == own_urls else other.name or f"{other.id:x}"
        urls_map[name] = other.peer_urls
    return f"--initial-cluster-state existing --initial-cluster {format_urls_map(urls_map)}"


def _command(remote: RemoteCluster, besides: int = 0) -> str:
    """Return the prefix of a `pyetcdctl member` command aimed at a member other than `besides`."""
    urls = [url for member in remote.members if member.id != besides for url in member.client_urls]
    return f"pyetcdctl --endpoints={urls[0] if urls else 'CLIENT_URL'} member"
