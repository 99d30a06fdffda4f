"""A connection keeps renewing the current token of each user, within a fixed amount of memory."""

import pytest

from pyetcd.http.reminders import Reminders


@pytest.mark.parametrize(
    ("added", "called"),
    [
        (["ann-1", "bob-1", "ann-2"], ["bob-1", "ann-2"]),
        # Two clients of one user share the connection.
        (["ann-1", "ann-2", "ann-1"], ["ann-2", "ann-1"]),
        (["bob-1", *(f"ann-{number}" for number in range(40))], ["bob-1", "ann-39"]),
        ([f"{user}-1" for user in range(18)], [f"{user}-1" for user in range(2, 18)]),
    ],
)
def test_new_name_replaces_only_those_of_its_owner(added, called):
    reminders, calls = Reminders(), []
    for name in added:
        reminders.add(name, name.partition("-")[0], 2, calls.append, replaces=True)
    for _ in range(5):
        reminders.count_second()
    assert calls == called * 2


def test_shared_connection_keeps_the_newest_names_without_losing_other_owners():
    reminders, names = Reminders(), [f"ann-{number}" for number in range(40)]
    for name in ["bob-1", *names, "bob-2"]:
        reminders.add(name, name.partition("-")[0], 2, print, replaces=False)
    assert [*reminders.active] == ["bob-1", *names[-14:], "bob-2"]
