"""The file that keeps a new member's ID must not return once that ID may have voted."""

from random import Random

from pyetcd.config import parse
from pyetcd.server.startup import new_id


def test_id_is_kept_until_it_is_durably_forgotten(tmp_path, monkeypatch):
    config, durable = parse([f"--data-dir={tmp_path}"], {}), {}
    monkeypatch.setattr(
        new_id, "flush_directory", lambda path: durable.update({path: [*path.iterdir()]})
    )
    assert new_id.draw_id(config, Random(1)) == new_id.saved_id(config) != 0
    for _ in range(2):
        new_id.forget_id(config)
        assert (new_id.saved_id(config), durable) == (0, {tmp_path: []})


def test_member_in_memory_leaves_the_id_of_another_member_alone(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    on_disk = parse([f"--data-dir={tmp_path}/memory:"], {})
    in_memory = parse(["--data-dir=memory:"], {})
    saved = new_id.draw_id(on_disk, Random(1))
    new_id.draw_id(in_memory, Random(2))
    new_id.forget_id(in_memory)
    assert (new_id.saved_id(in_memory), new_id.saved_id(on_disk)) == (0, saved)
