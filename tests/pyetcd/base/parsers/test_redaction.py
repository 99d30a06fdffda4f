"""Passwords in flags and variables are neither logged nor shown."""

import pytest

from pyetcd.base.parsers.redaction import redacted_command_line
from pyetcd.config.command_line import read


@pytest.mark.parametrize(
    ("words", "shown"),
    [
        ("--discovery-password=a=b --name=x", "--discovery-password=*** --name=x"),
        ("-discovery-password -a=b -name x", "-discovery-password *** -name x"),
        ("--discovery-user=ann:a:b", "--discovery-user=ann:***"),
        (
            "--discovery-user ann:pw --discovery-user ann",
            "--discovery-user ann:*** --discovery-user ann",
        ),
        ("--discovery http://ann:pw@host/token", "--discovery http://host/token"),
        ("--debug --discovery=http://ann:pw@host", "--debug --discovery=http://host"),
        ("app --debug --DB_SECRET x y", "app --debug --DB_SECRET *** y"),
    ],
)
def test_command_line_has_no_passwords(words: str, shown: str):
    assert redacted_command_line(words.split()) == shown.split()


def test_log_lines_about_variables_have_no_passwords():
    settings = read([], {"ETCD_DISCOVERY_USER": "ann:one", "ETCD_DISCOVERY_PASSWORD": "two"})
    used = {note.text.split()[-1] for note in settings.notes if "and used" in note.text}
    assert used == {"ETCD_DISCOVERY_USER=ann:***", "ETCD_DISCOVERY_PASSWORD=***"}
