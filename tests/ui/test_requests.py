"""What the page's modules repeat, overwrite, delete and grant, called without drawing any view."""

from base64 import b64decode
from itertools import product

import pytest

from pyetcd.v3.methods import METHODS, READS

pytestmark = pytest.mark.slow


@pytest.fixture
def blank(etcd, page):
    """A page of the member's origin that sends no requests of its own."""
    page.goto(f"{etcd.url}/version")
    return page


COUNT_ATTEMPTS = """async (cases) => {
  const { members, request } = await import("/ui/request.js");
  members.splice(0, members.length, "first", "second");
  const counts = [];
  for (const [[method, path], [status, text]] of cases) {
    let count = 0;
    window.fetch = async (url) => {
      if (url.endsWith("/version")) return new Response("");
      count += 1;
      if (status) return new Response(text, { status });
      throw new TypeError(text);
    };
    await request(path, { method }).catch(() => {});
    counts.push(count);
  }
  return counts;
}"""


def test_write_is_repeated_only_if_no_member_has_begun_it(blank):
    # The page's transactions compare revisions, so they may be repeated.
    paths = {
        path for row in METHODS.values() if row.effect != READS for path in row.method.http_paths
    }
    writes = [("POST", path) for path in sorted(paths) if not path.endswith("/txn")]
    writes += product(["PUT", "DELETE"], ["/v2/keys/list?", "/v2/keys/ui/txn?"])
    attempts = {
        (0, "the connection is lost"): 1,
        (502, "proxy: no response, the request may or may not have been done"): 1,
        (503, "etcdserver: request timed out, possibly due to connection lost"): 1,
        (503, "etcdserver: leader changed"): 1,
        (503, "etcdserver: server stopped"): 1,
        (504, "Gateway Timeout"): 1,
        (200, "a value that says: no connection available"): 1,
        (503, "there is no connection available"): 2,
    }
    cases = [*product(writes, attempts)]
    counts = dict(zip(cases, blank.evaluate(COUNT_ATTEMPTS, cases), strict=True))
    assert counts == {case: attempts[case[1]] for case in cases}


MOVE = """async ([names, written]) => {
  const { change, readAll } = await import("/ui/keys/batch.js");
  const { call } = await import("/ui/api.js");
  const put = (key, value) => ({ request_put: { key: btoa(key), value: btoa(value) } });
  await call("/v3/kv/txn", { success: names.map((name) => put(name, "old")) });
  const groups = (await readAll(names)).map((entry) => [
    { key: `${entry.key}+`, before: null, after: entry },
    { key: entry.key, before: entry, after: null },
  ]);
  await call("/v3/kv/txn", { success: [put(written, "other")] });
  const skipped = [];
  await change(groups, (_, left) => skipped.push(...left.map(([, { key }]) => key)));
  return skipped;
}"""


def test_rename_skips_exactly_the_key_whose_old_or_new_name_was_written_meanwhile(etcd, blank):
    # The first transaction renames 50 keys.
    for (count, position), suffix in product([(1, 0), (3, 0), (3, 2), (52, 51)], ["", "+"]):
        names = [f"{count}-{position}{suffix}/{number}" for number in range(count)]
        skipped = names[position]
        assert blank.evaluate(MOVE, [names, skipped + suffix]) == [skipped]
        expected = {name if name == skipped else f"{name}+": b"old" for name in names}
        found = {kv.key: kv.value for kv in etcd.client.get_prefix(names[0][:-1]).kvs}
        assert found == expected | {skipped + suffix: b"other"}


DELETE_AND_UNDO = """async ([version, keys]) => {
  const store = await import(`/ui/keys/${version}.js`);
  const value = async (key) => atob((await store.read(key))?.value ?? "");
  const values = () => Promise.all(keys.map(value));
  for (const key of keys) await store.write(key, btoa("old"), "0");
  const { undo } = await store.removeFolder("/a?/");
  const deleted = await values();
  await store.write(keys[0], btoa("new"), "0");
  await undo();
  return [deleted, await values()];
}"""


def test_deleting_a_folder_spares_its_neighbours_and_the_undo_spares_newer_keys(blank):
    keys = ["/a?/1", "/a?/2/3", "/a", "/a?.", "/a?0", "/a?b/1"]
    for version in ("v2", "v3"):
        deleted, restored = blank.evaluate(DELETE_AND_UNDO, [version, keys])
        assert (deleted, restored) == (["", "", *["old"] * 4], ["new", *["old"] * 5])


def test_range_of_a_prefix_has_exactly_the_keys_that_begin_with_it(blank):
    names = ["".join(name) for size in range(4) for name in product("\0/0\xfe\xff", repeat=size)]
    script = 'async (names) => names.map((await import("/ui/ranges.js")).prefixRange)'
    for prefix, found in zip(names, blank.evaluate(script, names), strict=True):
        start, end = (b64decode(found[field]).decode("latin-1") for field in ("key", "range_end"))
        for key in names[1:]:
            assert (start <= key and (end == "\0" or key < end)) == key.startswith(prefix)


GRANT = """async (fields) => {
  const { rolesCard } = await import("/ui/roles.js");
  const sent = [];
  const roles = [{ name: "app", permissions: [] }];
  const card = rolesCard({ roles }, (_, body) => sent.push(body));
  document.body.replaceChildren(card);
  card.querySelector("[aria-label^='Add permission']").click();
  const form = document.querySelector("dialog form");
  for (const [name, value] of Object.entries(fields)) form.elements[name].value = value;
  form.requestSubmit();
  await new Promise((resolve) => setTimeout(resolve));
  return sent.map(({ perm }) => [perm.permType, atob(perm.key), atob(perm.range_end ?? "")]);
}"""


def test_role_gets_exactly_the_chosen_permission(blank):
    ranges = {"key": ["a/", ""], "prefix": ["a/", "a0"], "all": ["\0", "\0"]}
    for kind, extent, key in product(["READ", "WRITE", "READWRITE"], ranges, ["a/", ""]):
        sent = blank.evaluate(GRANT, {"permType": kind, "extent": extent, "key": key})
        assert sent == ([[kind, *ranges[extent]]] if key or extent == "all" else [])
