"""The `export` command, which etcdctl does not have."""

import re
import secrets
from dataclasses import replace
from pathlib import Path
from typing import Final

import click

from pyetcd.base.system import probe
from pyetcd.base.system.files import descriptor_of, private_opener, replace_file
from pyetcd.ctl.grammar import GoCommand, arguments
from pyetcd.ctl.settings import Settings, pass_settings
from pyetcd.ctl.v3.arguments import encoded
from pyetcd.ctl.v3.connection import ClusterClient, bad_arguments, with_cluster
from pyetcd.ctl.v3.keys import PREFIX
from pyetcd.ctl.v3.neighbors import warn_about_neighbors
from pyetcd.ctl.v3.transactions import read_keys
from pyetcd.v3.key_files.formats import SETTINGS_FORMATS, format_of
from pyetcd.v3.key_files.writing import is_yaml_name, to_text

_SETTINGS_SUFFIX: Final = re.compile(r"\.(toml|env|flaskenv|dotenv)\b", re.IGNORECASE)


@click.command("export", cls=GoCommand)
@PREFIX
@arguments("<key> [file]", bad_arguments("export command needs one key, and optionally a file"))
@pass_settings
def export(settings: Settings, key: str, name: str = "-", *, prefix: bool) -> None:
    """Export keys to a YAML or JSON file.

    The format is JSON, unless you pass --write-out=yaml or the file name ends in .yaml or .yml. If
    no file is given, the keys are printed.

    Example: pyetcdctl export --prefix /app/ app.yaml
    """
    if format_of(name, b"") in SETTINGS_FORMATS and _SETTINGS_SUFFIX.search(Path(name).name):
        raise bad_arguments(
            f"export cannot write TOML or .env files such as {name}",
            "use a name that ends in .json or .yaml",
        )
    as_yaml = settings.output == "yaml" or is_yaml_name(name)
    if settings.output == "yaml":
        settings = replace(settings, output="simple")

    async def action(cluster: ClusterClient) -> None:
        answer = await read_keys(cluster, encoded(key), prefix=prefix)
        if prefix:
            await warn_about_neighbors(cluster, encoded(key), "also exports")
        content = to_text(answer.kvs, as_yaml=as_yaml)
        try:
            _write(name, content)
        except OSError as error:
            raise bad_arguments(f"cannot write {name}: {error.strerror}") from error

    with_cluster(settings, action)


def _write(name: str, content: str) -> None:
    """Write a file, leaving the old one intact on failure. A new file is private to the user."""
    path = Path(name)
    if name == "-":
        click.echo(content, nl=False)
        return
    if (inherited := descriptor_of(path)) is not None:
        # Opening the path again would erase a file that the shell has opened for appending.
        with open(inherited, "wb", closefd=False) as file:
            file.write(content.encode())
        return
    # Truncate and write in place if the path is a symlink or a special file, such as a named pipe,
    # because renaming a temporary file over it would replace the link or special file itself.
    if probe.is_symlink(path) or (probe.exists(path) and not probe.is_file(path)):
        with open(name, "wb", opener=private_opener) as file:
            file.write(content.encode())
        return
    replace_file(
        path,
        content.encode(),
        mode=path.stat().st_mode & 0o777 if probe.exists(path) else None,
        temporary=path.with_name(f"pyetcdctl-export-{secrets.token_hex(4)}.tmp"),
    )
