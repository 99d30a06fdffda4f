"""Builds and runs the Go program `contender`, which uses etcd's `concurrency` package."""

from pathlib import Path
from typing import Final

from scripts.harness import go_programs
from scripts.soak.coordination.checks import Hold
from scripts.soak.coordination.child import running
from scripts.soak.coordination.stage import Stage
from scripts.soak.names import PASSWORD, USER

CONTENDERS: Final = 2


def build(directory: Path) -> Path | None:
    """Return the program, or print why there is none. This may download Go modules."""
    try:
        return go_programs.build("contender", directory)
    except go_programs.CannotBuild as error:
        print(f"soak: {error}, so etcd's Go client does not take part")
        return None


async def run(stage: Stage, program: str) -> None:
    """Record the program's holds until the round stops. Raises Unhealthy if it fails."""
    command = [program, f"-fenced-key={stage.fenced_key}"]
    for endpoints in stage.routes(CONTENDERS):
        command.append(f"-endpoints={','.join(endpoint.url for endpoint in endpoints)}")
    if login := stage.members[0].credentials:
        command += [
            f"-cacert={login.ca_file}",
            f"-cert={login.cert_file}",
            f"-key={login.key_file}",
        ]
    else:
        command += [f"-user={USER}", f"-password={PASSWORD}"]
    command += stage.locks
    async with running(command, stage.stopping) as output:
        lines = (await output.read()).splitlines()
    for recipe, key, revision, is_fenced in map(bytes.split, lines):
        hold = Hold(f"Go {recipe.decode()}", key, int(revision), is_fenced == b"true")
        stage.records.holds.append(hold)
