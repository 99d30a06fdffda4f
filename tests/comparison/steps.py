"""Random v3 requests, over so few keys, leases and roles that they keep affecting each other."""

from random import Random
from typing import Any, NamedTuple

Fields = dict[str, Any]

KEYS = (b"\0", b"j", b"k", b"k\0", b"k/", b"k/x", b"k0", b"l", b"\xff", b"\xff\xff")
VALUES = (b"", b"7", b"70", b"8", b"\xfe")
LEASES = (1, 2, -3, 2**62)
USERS = ("ann", "bob")
ROLES = ("reader", "writer")
# As a `range_end`
OPEN_END = b"\0"
COMPARED = ("version", "create_revision", "mod_revision", "value", "lease")


class Step(NamedTuple):
    method: str
    fields: Fields
    user: str = "root"
    # 0 is the member that led at the start.
    member: int = 0
    is_json: bool = False


class Steps:
    """Generates the steps of one seed. The caller keeps `revision` up to date."""

    def __init__(self, seed: int, *, has_auth: bool) -> None:
        self.revision = 1
        self._has_auth = has_auth
        self._random = Random(seed)

    def next(self) -> Step:
        lease, role = self._any(*LEASES), self._any(*ROLES)
        user = self._any("root", *USERS) if self._has_auth else "root"
        choices = [
            (25, "Put", self._put()),
            (25, "Range", self._range()),
            (25, "Txn", self._txn(depth=2)),
            (6, "DeleteRange", self._delete()),
            (4, "Watch", self._watch()),
            (1, "Compact", {"revision": self._revision(), "physical": True}),
            (4, "LeaseGrant", {"ID": lease, "TTL": 3600}),
            (1, "LeaseRevoke", {"ID": lease}),
            (2, "LeaseTimeToLive", {"ID": lease, **self._flags(50, "keys")}),
            (1, "LeaseLeases", {}),
        ]
        if self._has_auth:
            permission = self._span() | {"permType": self._any(0, 1, 2)}
            choices += [
                (6, "RoleGrantPermission", {"name": role, "perm": permission}),
                (4, "RoleRevokePermission", {"role": role, **self._span()}),
                (4, "UserGrantRole", {"user": self._any(*USERS), "role": role}),
                (1, "UserRevokeRole", {"name": self._any(*USERS), "role": role}),
                (3, "RoleAdd", {"name": role}),
                (0.3, "RoleDelete", {"role": role}),
                (1, "RoleGet", {"role": role}),
                (1, "UserGet", {"name": self._any(*USERS)}),
            ]
        ((_, method, fields),) = self._random.choices(choices, [choice[0] for choice in choices])
        return Step(method, fields, user, member=self._any(0, 1, 2), is_json=self._chance(30))

    def _any(self, *values: Any) -> Any:
        return self._random.choice(values)

    def _chance(self, percent: int) -> bool:
        return self._random.randrange(100) < percent

    def _flags(self, percent: int, *names: str) -> Fields:
        return {name: True for name in names if self._chance(percent)}

    def _revision(self) -> int:
        age = self._any(-1, 0, 1, self._random.randrange(30), self._random.randrange(300))
        return max(self.revision - age, 0)

    def _span(self) -> Fields:
        key, end = self._any(*KEYS), self._any(b"", OPEN_END, self._any(*KEYS))
        # etcd demands a permission for some empty ranges, although they reveal nothing.
        if self._has_auth and OPEN_END < end <= key:
            end = b""
        return {"key": key, "range_end": end}

    def _range(self) -> Fields:
        fields = self._span() | self._flags(15, "serializable", "keys_only", "count_only")
        for prefix in ("", "min_mod_", "max_mod_", "min_create_", "max_create_"):
            if self._chance(12):
                fields[f"{prefix}revision"] = self._revision()
        if self._chance(40):
            fields["limit"] = self._any(-1, 1, 2, 4, 2**63 - 1)
        if self._chance(40):
            # Always with an order, because etcd would otherwise apply the limit first.
            fields |= {"sort_order": self._any(1, 2), "sort_target": self._any(*range(5))}
        return fields

    def _put(self) -> Fields:
        fields = self._flags(8, "ignore_value", "ignore_lease") | self._flags(30, "prev_kv")
        fields["key"] = b"" if self._chance(1) else self._any(*KEYS)
        if self._chance(10 if "ignore_value" in fields else 100):
            fields["value"] = self._any(*VALUES)
        if self._chance(25):
            fields["lease"] = self._any(*LEASES)
        return fields

    def _delete(self) -> Fields:
        span = self._span() if self._chance(30) else {"key": self._any(*KEYS)}
        return span | self._flags(40, "prev_kv")

    def _watch(self) -> Fields:
        start = self._any(0, self._revision())
        options = {"start_revision": start, "filters": self._any([], [], [0], [1])}
        return {"create_request": self._span() | options | self._flags(50, "prev_kv")}

    def _txn(self, depth: int) -> Fields:
        return {
            "compare": [self._comparison() for _ in range(self._any(0, 1, 2))],
            "success": [self._operation(depth) for _ in range(self._any(0, 1, 2, 3))],
            "failure": [self._operation(depth) for _ in range(self._any(0, 1, 2))],
        }

    def _comparison(self) -> Fields:
        name = self._any(*COMPARED)
        value = self._any(*VALUES) if name == "value" else self._any(0, 1, 2, self._revision())
        result = self._any(*range(4))
        return self._span() | {"target": COMPARED.index(name), "result": result, name: value}

    def _operation(self, depth: int) -> Fields:
        if depth and self._chance(15):
            return {"request_txn": self._txn(depth - 1)}
        if self._chance(80):
            return self._any({"request_range": self._range()}, {"request_put": self._put()})
        deletion = self._delete()
        # etcd does not notice that an open-ended deletion overlaps a put.
        if deletion.get("range_end") == OPEN_END:
            deletion["range_end"] = max(KEYS) + b"\0"
        return {"request_delete_range": deletion}
