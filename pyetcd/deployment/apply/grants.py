"""Creates the users and roles that `pyetcd init client` has asked for.

Each grant is made once, so that no later run undoes a change to its user or role.
"""

from collections.abc import Callable, Iterator
from functools import partial

from pyetcd.client import ClientError
from pyetcd.client.v3.admin import Admin
from pyetcd.deployment import InitError
from pyetcd.deployment.apply.cluster import Cluster
from pyetcd.deployment.clients import Grant, permission_of
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.layout import PENDING_GRANTS


def describe(folder: ClusterFolder) -> str:
    """Return what the plan says about the pending grants, or "" if there are none."""
    return "\n".join(
        f"The user {user} gets the role {user}, which can {', and '.join(_abilities(grants))}"
        for user, grants in folder.client_list.pending_grants.items()
    )


def _abilities(grants: list[Grant]) -> Iterator[str]:
    for access, verb in ("readwrite", "read and write"), ("read", "read"):
        if prefixes := [prefix for kind, prefix in map(permission_of, grants) if kind == access]:
            yield f"{verb} the keys that start with {' or '.join(prefixes)}"


def make(folder: ClusterFolder, cluster: Cluster, say: Callable[[str], None]) -> None:
    """Make the pending grants, and take them off the list. Raises InitError if any remain."""
    problems = []
    for user, prefixes in folder.client_list.pending_grants.items():
        try:
            if not (view := cluster.view()).is_serving:
                raise InitError("the cluster has no reachable quorum; run this again once it has")
            cluster.change(view, partial(_grant, user, prefixes, folder))
        except (InitError, ClientError) as error:
            problems.append(f"cannot give {user} access: {error}")
        else:
            folder.client_list.set_grant(user, [])
            folder.save()
            say(f"{user} now has access")
    if problems:
        raise InitError("\n".join(problems))


async def _grant(user: str, prefixes: list[Grant], folder: ClusterFolder, admin: Admin) -> None:
    """Do the steps that are missing. In this order, a role has its user before any permission."""
    users = await admin.user_list()
    holders = [name for name in users if user in await admin.user_get(name)]
    if user not in await admin.role_list():
        await admin.role_add(user)
    elif holders != [user] and (holders or await admin.role_get(user)):
        # Using it would give the prefix to others, or their permissions to this user.
        raise InitError(
            f"the role {user} already serves another purpose; grant the access with pyetcdctl, and"
            f" delete {user} from {folder.admin / PENDING_GRANTS}"
        )
    if user not in users:
        await admin.user_add(user, None)
    if not holders:
        await admin.user_grant_role(user, user)
    for access, prefix in map(permission_of, prefixes):
        await admin.role_grant_permission(user, access, prefix, prefix=True)
