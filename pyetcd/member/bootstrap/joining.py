"""The first start of a member that joins a running cluster.

By this point, `pyetcdctl member add` has added the member and the cluster has assigned it an ID.
The member fetches the member list from a running peer and finds its own entry by its peer URLs. As
in etcd, `--initial-cluster` must contain exactly the members in that list.
"""

import logging
from collections import Counter
from typing import Final

from pyetcd.base.parsers.urls import format_urls_map
from pyetcd.config import Config
from pyetcd.member.bootstrap.advice import already_bootstrapped, how_to_join
from pyetcd.member.bootstrap.remote import Network, RemoteCluster, first_cluster, same_urls
from pyetcd.server.cluster.membership import Member, Membership
from pyetcd.server.cluster.peer_pages import probe_seconds
from pyetcd.server.startup.identity import BootstrapError, Identity

# How long to wait for the first response from a running member.
ASK_SECONDS: Final = 10.0
# How long to wait for other members' lists after the first list has failed validation. Kept short,
# because waiting only helps if the first list was stale.
_ASK_AGAIN_SECONDS: Final = 1.0


async def joining_identity(
    config: Config, cluster: Membership, member: Member, network: Network
) -> Identity:
    """Return the identity of a member that joins a running cluster.

    `cluster` and `member` come from the flags, so their IDs differ from the running cluster's.
    Raises BootstrapError if no member responds, if the flags list different members, or if this
    member has run before and lost its log.
    """
    others = [other for other in cluster.in_order() if other.name != config.name]
    urls = sorted(url for other in others for url in other.peer_urls)
    remote = await first_cluster(urls, network, timeout_seconds=ASK_SECONDS)
    if remote is None:
        asked = f"no response from {','.join(urls)}" if urls else "it names no other member"
        raise BootstrapError(
            "cannot fetch cluster info from peer urls: could not retrieve cluster information from"
            f" the given urls ({asked}); list the running members in --initial-cluster, or set"
            " --initial-cluster-state new if this is the first start of the whole cluster"
        )
    try:
        return await _identity_in(config, cluster, member, remote, network)
    except BootstrapError:
        # The first member list may be stale if it came from a partitioned member. Any other list
        # could be stale too, so retry only with a list that has more support than the first.
        lists = [remote]
        seconds = probe_seconds(config, _ASK_AGAIN_SECONDS)
        while other := await first_cluster(
            [url for url in urls if url not in {view.url for view in lists}],
            network,
            timeout_seconds=seconds,
            failure_level=logging.DEBUG,
        ):
            lists.append(other)
        counts = Counter(view.members for view in lists)
        common = max(lists, key=lambda view: counts[view.members])
        if common is remote:
            raise
    return await _identity_in(config, cluster, member, common, network)


async def _identity_in(
    config: Config, cluster: Membership, member: Member, remote: RemoteCluster, network: Network
) -> Identity:
    """Derive the identity from one peer's member list. Raises BootstrapError on a conflict."""
    own = await _find_own_entry(config, cluster, member, remote, network)
    if own.client_urls:
        advertised = config.initial_advertise_peer_urls
        is_given = "initial-advertise-peer-urls" in config.explicit
        if is_given and not await same_urls(advertised, own.peer_urls, network):
            raise BootstrapError(
                f"{config.name} is the name of a member that runs at {','.join(own.peer_urls)};"
                " choose a different --name, and list it in --initial-cluster with"
                f" {','.join(advertised)}"
            )
        # Members publish their client URLs when they start, so this member has run before. Unlike
        # etcd, refuse to let it rejoin, because it has lost its votes and log entries.
        raise already_bootstrapped(own, config, remote)
    return remote.identity_of(own.id, config.name)


async def _find_own_entry(
    config: Config, cluster: Membership, member: Member, remote: RemoteCluster, network: Network
) -> Member:
    """Return this member's entry in the running cluster.

    Raises BootstrapError if the cluster's members do not match `--initial-cluster`.
    """
    local = cluster.in_order()
    if len(local) != len(remote.members):
        raise BootstrapError(
            f"error validating peerURLs: member count is unequal, {len(local)} in"
            f" --initial-cluster and {len(remote.members)} in cluster {remote.cluster_id:x};"
            f" {how_to_join(config, member.peer_urls, remote)}"
        )
    own: Member | None = None
    unmatched = list(remote.members)
    for each in local:
        entry = await _with_urls_of(each, unmatched, network)
        if entry is None:
            raise BootstrapError(
                "error validating peerURLs: unmatched member while checking PeerURLs,"
                f" {format_urls_map({each.name: each.peer_urls})} is not in cluster"
                f" {remote.cluster_id:x}; {how_to_join(config, member.peer_urls, remote)}"
            )
        unmatched.remove(entry)
        if each.name == config.name:
            own = entry
    assert own is not None, f"{config.name} is not in the initial cluster"
    return own


async def _with_urls_of(
    member: Member, candidates: list[Member], network: Network
) -> Member | None:
    # Try exact string matches first, because the second pass needs DNS lookups.
    for candidate in candidates:
        if candidate.peer_urls == member.peer_urls:
            return candidate
    for candidate in candidates:
        if await same_urls(candidate.peer_urls, member.peer_urls, network):
            return candidate
    return None
