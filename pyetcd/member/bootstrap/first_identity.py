"""Finds the identity of a member that has no usable log, from its flags and the other members."""

from dataclasses import replace

from pyetcd.base.parsers.urls import Urls, UrlsMap, duplicate_url, format_urls_map, two_schemes
from pyetcd.config import Config
from pyetcd.member.bootstrap.auto import AutoStart
from pyetcd.member.bootstrap.decision import Step
from pyetcd.member.bootstrap.founding import Hooks
from pyetcd.member.bootstrap.joining import joining_identity
from pyetcd.member.bootstrap.new_cluster import check_advertised, new_identity
from pyetcd.member.bootstrap.remote import Network
from pyetcd.member.bootstrap.srv import srv_cluster
from pyetcd.server.cluster.membership import Member, Membership, MembershipError
from pyetcd.server.startup.identity import BootstrapError, Identity
lazy from pyetcd.member.bootstrap import discovery_v3
lazy from pyetcd.member.bootstrap.discovery import real_discovery


async def find_identity(
    config: Config, step: Step, network: Network, hooks: Hooks, unusable: Exception | None = None
) -> Identity:
    """Wait until this member may bootstrap or join a cluster. Raises BootstrapError if it may not.

    This may register the member with a discovery service, save a new ID, or restore a backup. For
    `Step.REPLACE`, `unusable` says what is wrong with the member's data.
    """
    config = replace(config, initial_cluster=await _find_members(config, network))
    cluster, member = _initial_cluster(config)
    if step is Step.JOIN:
        return await joining_identity(config, cluster, member, network)
    await check_advertised(config, cluster, member, network)
    if step is Step.BOOTSTRAP:
        return await new_identity(config, cluster, member, network, hooks)
    return await AutoStart(config, cluster, member, network, hooks, unusable).find()


async def find_peer_urls(config: Config, network: Network) -> Urls:
    """Find the peer URLs that a proxy starts with. Raises BootstrapError if discovery fails."""
    urls_map = config.initial_cluster
    if config.discovery_url:
        urls_map = await real_discovery(config.discovery_url, config.discovery_proxy).members()
    elif config.discovery_srv:
        urls_map = await srv_cluster(config, network, must_be_member=False)
    return tuple(sorted(url for urls in urls_map.values() for url in urls))


async def _find_members(config: Config, network: Network) -> UrlsMap:
    """Return the initial members, from discovery if it is configured and from the flags if not."""
    advertised = config.initial_advertise_peer_urls
    if config.discovery_url:
        token = real_discovery(config.discovery_url, config.discovery_proxy)
        return await token.join(config.name, advertised, config.initial_cluster_token)
    if config.discovery_v3 is not None:
        return await discovery_v3.join(config.discovery_v3, config.name, advertised)
    if config.discovery_srv:
        return await srv_cluster(config, network)
    return config.initial_cluster


def _initial_cluster(config: Config) -> tuple[Membership, Member]:
    """Return the initial cluster and this member. Raises BootstrapError on invalid flags."""
    contradiction = two_schemes(config.listen_peer_urls, config.initial_advertise_peer_urls)
    is_alone = len(config.initial_cluster) == 1
    if contradiction and not is_alone and "initial-advertise-peer-urls" in config.explicit:
        raise BootstrapError(
            "--listen-peer-urls {} and --initial-advertise-peer-urls {} have the same address but"
            " different schemes; use the same URL for both".format(*contradiction)
        )
    members = format_urls_map(config.initial_cluster)
    if config.name not in config.initial_cluster:
        example = format_urls_map({config.name: config.initial_advertise_peer_urls})
        raise BootstrapError(
            f'couldn\'t find local name "{config.name}" in the initial cluster configuration'
            f" --initial-cluster {members}; set --name to one of its names, or add {example}"
        )
    duplicate = duplicate_url(config.initial_cluster)
    if duplicate is not None:
        raise BootstrapError(
            f"initial cluster {members} has duplicate url {duplicate}; list each URL only once in"
            " --initial-cluster"
        )
    try:
        cluster = Membership.initial(config.initial_cluster, config.initial_cluster_token)
    except MembershipError as error:
        raise BootstrapError(
            f"member exists with identical ID {error.member_id:x} in --initial-cluster {members};"
            " change --initial-cluster"
        ) from None
    member = cluster.by_name(config.name)
    assert member is not None, f"{config.name} is not in the cluster of {members}"
    return cluster, member
