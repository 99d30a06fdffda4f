"""The modules through which the web UI writes, called directly so that many inputs are cheap."""

import json
import random
import re
from itertools import product

import pytest

from pyetcd.client import Delete, Put
from pyetcd.client.idempotence import is_idempotent
from pyetcd.v3.methods import METHODS
from tests.pyetcd.other_writes import NEW, OLD, SEQUENCES, write_all
from tests.ui.keys import encode

pytestmark = pytest.mark.slow

MODULES = {
    "": "api json request roles",
    "keys/": "batch bulk editor history rename v2 v3",
    "views/": "users",
}
# The members of this page are never contacted, because the test replaces `fetch`.
SETTINGS = "export const hasButtons = true, localServer = null, memberUrls = ['/a', '/b'];"
# Stops all timeouts and polls. `until` waits for a condition, and `press` for a button to click.
PREPARE = """() => {
    const sleep = setTimeout.bind(window);
    window.setTimeout = () => {};
    window.until = async (find) => {
        for (let tries = 0; !find(); tries++) {
            if (tries > 3000) throw new Error(`waited for ${find}: ${document.body.textContent}`);
            await new Promise((resolve) => sleep(resolve, 10));
        }
        return find();
    };
    window.button = (name) => [...document.querySelectorAll("button:enabled")].find(
        (each) => (each.ariaLabel ?? each.textContent) === name);
    window.press = async (name) => (await until(() => button(name))).click();
    window.place = document.body;
    window.onChange = () => {};
}"""


@pytest.fixture(scope="module")
def tab(browser):
    with browser.new_context() as context:
        yield context.new_page()


@pytest.fixture
def script(etcd, tab):
    """Return a function that runs the body of an async function, which can use the modules."""

    def evaluate(body, **arguments):
        imports = "".join(
            f"const {name} = await import('/ui/{folder}{name}.js');"
            for folder, names in MODULES.items()
            for name in names.split()
            if re.search(rf"\b{name}\b", body)
        )
        return tab.evaluate(f"async ({{{', '.join(arguments)}}}) => {{{imports}{body}}}", arguments)

    tab.unroute_all()
    tab.goto(f"{etcd.url}/version")
    tab.evaluate(PREPARE)
    return evaluate


def contents(etcd):
    return {kv.key: (kv.value, kv.lease) for kv in etcd.client.get_prefix("").kvs}


def test_write_goes_to_another_member_only_if_it_has_not_begun(tab, script):
    tab.route(
        "**/settings.js", lambda route: route.fulfill(body=SETTINGS, content_type="text/javascript")
    )
    writes = [(method, "/v2/keys/k?prevIndex=1") for method in ("PUT", "DELETE")]
    writes += [("DELETE", f"/v2/keys/ui/{name}?recursive=true") for name in ("get", "txn")]
    writes += [
        ("POST", row.method.http_paths[0])
        for name, row in METHODS.items()
        if not is_idempotent(row.method.request()) or name == "Maintenance.Alarm"
    ]
    not_begun = [(502, "cannot reach m"), (503, "no connection to a majority")]
    texts = "request timed out", "no leader", "leader changed", "server stopped"
    unknown = [*product((500, 502, 503, 504), [f"etcdserver: {text}" for text in texts])]
    unknown += [(0, ""), (200, "{"), (502, "no response from m"), (500, "cannot reach m")]
    cases = [*product(writes, not_begun + unknown)]
    counts = script(
        """const counts = [];
        for (const [[method, path], [status, text]] of cases) {
            let count = 0;
            window.fetch = async (url) => {
                if (url.endsWith("/version") || ++count > 1) return new Response("{}");
                if (!status) throw new TypeError();
                return new Response(text, { status });
            };
            await (method === "POST" ? api.call(path) : request.request(path, { method })).catch(
                (error) => error.mayBeApplied || (count = "reported as not applied"));
            counts.push(count);
        }
        return counts;""",
        cases=cases,
    )
    for (write, failure), count in zip(cases, counts, strict=True):
        assert count == 1 + (failure in not_begun), (write, failure)


def test_deletion_that_is_repeated_on_another_member_may_have_succeeded(tab, script):
    tab.route(
        "**/settings.js", lambda route: route.fulfill(body=SETTINGS, content_type="text/javascript")
    )
    doubts = script(
        """const responses = [{ response_delete_range: {} }];
        const cases = [
            [() => v3.removeFolder("a/", "1"), { succeeded: true, responses }],
            [() => v3.remove("a", "1"), {}],
        ];
        const doubts = [];
        for (const [remove, answer] of cases) {
            let count = 0;
            window.fetch = async () => count++ ? Response.json(answer) : Promise.reject();
            doubts.push(await remove().then(() => false, (error) => error.mayBeApplied));
        }
        return doubts;"""
    )
    assert doubts == [True, True]


def test_refused_change_is_not_repeated_as_a_user_who_has_logged_in_meanwhile(script):
    tokens = script(
        """const tokens = [];
        api.setSession({ user: "ann", token: "ann" });
        window.fetch = async (url, options) => {
            if (tokens.push(new Headers(options.headers).get("Authorization")) > 1) {
                return Response.json({});
            }
            api.setSession({ user: "bob", token: "bob" });
            return Response.json({ message: "etcdserver: invalid auth token" }, { status: 401 });
        };
        await v3.write("a", "", "0").catch((error) => tokens.push(error.isLoginNeeded));
        api.setSession(null);
        return tokens;"""
    )
    assert tokens == ["ann", True]


@pytest.mark.parametrize("version", ["v2", "v3"])
def test_key_is_written_or_deleted_only_if_it_is_still_the_one_that_was_shown(script, version):
    sequences = [
        [value and value.decode() for value in writes] for writes in SEQUENCES if NEW not in writes
    ]
    outcomes = script(
        """const source = { v2, v3 }[version], outcomes = [];
        for (const [[initial, mine], writes] of cases) {
            const key = `/${outcomes.length}?#%`;
            const set = (value, seen) => value
                ? source.write(key, btoa(value), seen?.revision ?? "0")
                : seen && source.remove(key, seen.revision);
            await set(initial);
            const shown = await source.read(key);
            let current = shown;
            for (const value of writes) {
                if (await set(value, current)) current = await source.read(key);
            }
            const isDone = await set(mine, shown);
            outcomes.push([mine && btoa(mine), shown, current, isDone, await source.read(key)]);
        }
        return outcomes;""",
        version=version,
        cases=[*product([("old", "mine"), ("old", None), (None, "mine")], sequences)],
    )
    for mine, shown, current, is_done, final in outcomes:
        assert is_done == (shown == current)
        assert (final and final["value"]) == mine if is_done else final == current


def test_key_keeps_its_lease_and_its_neighbors(etcd, script):
    lease = etcd.client.lease_grant(600)
    revision = etcd.client.txn([], [Put(key, "", lease=lease) for key in ("a", "a/", "b")]).revision
    script(
        """await v3.remove("a", revision);
        await v3.write("b", btoa("new"), revision);
        await v3.write("c", btoa("new"), "0", lease);""",
        revision=str(revision),
        lease=str(lease),
    )
    assert contents(etcd) == {"a/": (b"", lease), "b": (NEW, lease), "c": (NEW, lease)}


def test_rename_skips_exactly_the_keys_whose_old_or_new_name_has_changed(etcd, script):
    cases = [*product(("from", "to"), (None, OLD), SEQUENCES)]
    for number, (_, target, _) in enumerate(cases):
        puts = [Put(f"from{number}", "moved"), Put(f"to{number}", OLD)]
        etcd.client.txn([], puts if target else puts[:1])
    script(
        """const found = await batch.readAll(names.flat());
        window.groups = names.map(([from, to], at) => [
            { key: to, before: found[2 * at + 1], after: found[2 * at] },
            { key: from, before: found[2 * at], after: null },
        ]);
        await batch.validate(groups);""",
        names=[(f"from{number}", f"to{number}") for number in range(len(cases))],
    )
    unchanged = []
    for number, (side, _, writes) in enumerate(cases):
        before = etcd.client.get(key := f"{side}{number}")
        write_all(etcd.client, key, *writes)
        unchanged += [number] if etcd.client.get(key) == before else []
    expected = contents(etcd)
    for number in unchanged:
        expected[f"to{number}"] = expected.pop(f"from{number}")
    done = script(
        """const keys = [];
        await batch.change(groups, (done) => keys.push(...done.map(([{ key }]) => key)));
        return keys;"""
    )
    assert (contents(etcd), done) == (expected, [f"to{number}" for number in unchanged])


def test_conflict_counts_as_an_own_earlier_attempt_only_if_it_made_all_the_changes(etcd, script):
    for value, is_deleted, is_together in product(("mine", "other"), (True, False), (True, False)):
        etcd.client.delete_prefix("")
        revision = etcd.client.put("old", "")
        writes = [Put("a", "mine"), Put("b", value), *([Delete("old")] if is_deleted else [])]
        for part in [writes] if is_together else [writes[:1], writes[1:]]:
            etcd.client.txn([], part)
        count = script(
            """let count = 0;
            const after = { value: btoa("mine") }, before = { revision };
            const group = [{ key: "a", after }, { key: "b", after }, { key: "old", before }];
            await batch.change([group], (done) => (count += done.length));
            return count;""",
            revision=str(revision),
        )
        assert count == (value == "mine" and is_deleted and is_together)


def test_v3_folder_is_deleted_alone_and_its_undo_overwrites_nothing(etcd, script):
    living, expiring = (etcd.client.lease_grant(600) for _ in range(2))
    outside = ["f", "f.", "f0", "g/"]
    for key in (*outside, "f/", "f/taken", "f/\udcff\udcff"):
        etcd.client.put(key, OLD)
    for number, lease in enumerate([living, expiring] * 2):
        etcd.client.put(f"f/{number}", OLD, lease=lease)
    for page in "ab":
        etcd.client.txn([], [Put(f"f/{page}{number}", "") for number in range(110)])
    expected = {key: entry for key, entry in contents(etcd).items() if entry[1] != expiring}
    script("window.deleted = await v3.removeFolder('f/');")
    assert [*contents(etcd)] == outside
    etcd.client.lease_revoke(expiring)
    etcd.client.put("f/taken", NEW)
    assert script("return deleted.undo();") == {"restored": 224, "recreated": 1, "leased": 2}
    assert contents(etcd) == expected | {"f/taken": (NEW, 0)}


def test_v2_folder_is_deleted_alone_and_its_undo_overwrites_nothing(script):
    found = script(
        """const keys = ["/f/a", "/f%3F/a", "/f%3F/b/c", "/f%3F/b/d"];
        const put = (key, query) => fetch(`/v2/keys${key}?${query}`, { method: "PUT" });
        for (const key of keys) await put(key, "value=old&ttl=600");
        const { undo } = await v2.removeFolder("/f?/");
        await v2.write("/f?/a", btoa("new"), "0");
        await undo();
        const entries = await Promise.all(keys.map((key) => v2.read(decodeURIComponent(key))));
        return entries.map(({ value, ttl }) => [atob(value), ttl > 0]);"""
    )
    assert found == [["old", True], ["new", False], ["old", True], ["old", True]]


def test_v2_folder_is_not_deleted_if_a_key_was_written_since_it_was_counted(script):
    found = script(
        """await v2.write("/f/a", btoa("old"), "0");
        const { revision } = await v2.countFolder("/f/");
        await v2.write("/f/b", btoa("new"), "0");
        const refused = await v2.removeFolder("/f/", revision);
        await v2.removeAnyway("/f/b");
        return [refused, (await v2.removeFolder("/f/", revision)).count];"""
    )
    assert found == [None, 1]


def test_value_is_formatted_only_if_it_parses_and_then_keeps_its_meaning(script):
    chance = random.Random(1)
    parts = [*'[]{}:," 1a\\\t', '"a"', '"b: [c, d]"', "true", "[1, 2]", '{"k" : null}']
    texts = ["[2001:db8::1]:2379", "[INFO] Server is down", '{"a": 1} b c', '["a b", 1']
    for opening, closing in ("[]", "{}", "[ "):
        for _ in range(2000):
            texts.append(opening + "".join(chance.choices(parts, k=chance.randint(1, 6))) + closing)
    results = script(
        """return texts.map((text) => {
            const { shown, toText } = json.editable(text);
            return [json.withLineBreaks(text), toText(shown)];
        });""",
        texts=texts,
    )
    formatted = 0
    for text, (shown, saved) in zip(texts, results, strict=True):
        assert saved == text
        if shown != text:
            assert json.loads(shown) == json.loads(text)
            formatted += 1
    assert 100 < formatted < len(texts) / 2


def test_bulk_change_writes_nothing_if_any_batch_is_forbidden(etcd, script):
    etcd.client.role_add("r")
    etcd.client.role_grant_permission("r", "readwrite", "own/", prefix=True)
    etcd.client.user_add("ann", "pw")
    etcd.client.user_grant_role("ann", "r")
    etcd.enable_auth("pw")
    denials = script(
        """api.setSession(await api.call("/v3/auth/authenticate", { name: "ann", password: "pw" }));
        const denials = [], put = { value: "" };
        for (const after of [put, null]) {
            const groups = [...Array(101).keys()].map((at) => [{ key: `own/${at}`, after: put }]);
            await new bulk.BulkChange({ onChange })
                .write([...groups, [{ key: "other", after }]], { ranges: [] })
                .catch((error) => denials.push(error.isPermissionDenied));
        }
        api.setSession(null);
        return denials;"""
    )
    assert (denials, contents(etcd)) == ([True, True], {})


def test_preview_cannot_be_applied_once_its_input_has_changed(script):
    assert script(
        """const form = document.createElement("form"), offers = [];
        const change = bulk.openBulkChange(place, { title: "", form, onChange });
        for (const moment of ["never", "during", "after"]) {
            const type = (now) => now === moment && form.dispatchEvent(new Event("input"));
            await change.preview(async () => (type("during"), { action: { label: "Apply" } }));
            type("after");
            offers.push(Boolean(button("Apply")));
        }
        return offers;"""
    ) == [True, False, False]


@pytest.mark.parametrize("verb", ["Copy", "Rename"])
def test_neither_undo_nor_redo_reverts_what_others_have_written(etcd, script, verb):
    etcd.client.txn([], [Put(key, "") for key in ("a/1", "a/b/1")])
    script(
        """place.append(rename.renameButton({ key: "a/", isFolder: true, place, onChange }));
        await press("Copy or rename");
        document.forms[0].newName.value = "a/b";
        await press("Preview rename");
        await until(() => place.textContent.includes("both an old and a new name"));
        document.forms[0].newName.value = "b";
        await press(`Preview ${verb.toLowerCase()}`);
        await press(`${verb} 2 keys`);
        for (const step of ["Undo", "Redo"]) {
            await until(() => button(step));
            await v3.write(`b/${step}`, "", "0");
            await press(step);
        }
        await until(() => button("Undo"));""",
        verb=verb,
    )
    originals = ["a/1", "a/b/1"] if verb == "Copy" else []
    assert {*contents(etcd)} == {*originals, "b/1", "b/b/1", "b/Undo", "b/Redo"}


@pytest.mark.parametrize("writes", [[OLD], [OLD, b"wrong"], [OLD, None]])
def test_button_in_the_history_overwrites_no_change_that_it_does_not_show(etcd, script, writes):
    write_all(etcd.client, "k", *writes)
    script(
        """const revision = (await v3.read("k"))?.revision ?? "0", done = Promise.withResolvers();
        const shown = new history.History({ source: v3, key: "k", onChange: done.resolve });
        shown.update(revision, await v3.history("k"));
        place.append(shown.element);
        await v3.write("k", btoa("new"), revision);
        place.querySelector("details").open = true;
        (await until(() => place.querySelector("button.change:not(.restore)"))).click();
        await done.promise;"""
    )
    assert etcd.client.get("k").value == NEW
    assert etcd.client.get("k").version == (1 if None in writes else len(writes) + 1)


@pytest.mark.parametrize("theirs", [NEW, b"old\n\xff", None])
def test_draft_conflicts_with_a_change_made_before_it_was_reopened(etcd, script, theirs):
    reopen = """const entry = await v3.read("k"), onClose = () => place.append("closed");
        editor.showEditor(place, { source: v3, key: "k", entry, onClose });"""
    etcd.client.put("k", "old\n")
    script(
        f"""{reopen} Object.assign(place.querySelector("textarea"), {{ value }}).oninput();""",
        value="mine\n",
    )
    write_all(etcd.client, "k", theirs)
    before = contents(etcd)
    script(f"""{reopen} await press("Save"); await press("Keep the cluster's version");""")
    assert contents(etcd) == before


def test_permission_is_granted_and_revoked_for_exactly_the_chosen_keys(script):
    ranges = {("key", "é/"): ["é/"], ("prefix", "é/"): ["é/", "é0"], ("all", ""): ["\0", "\0"]}
    for (extent, key), kind in product([*ranges, ("prefix", "")], ("READ", "WRITE")):
        keys = dict(
            zip(("key", "range_end"), map(encode, ranges.get((extent, key), [])), strict=False)
        )
        sent = script(
            """const sent = [], send = (path, body) => sent.push(JSON.parse(JSON.stringify(body)));
            const draw = (...permissions) => place.replaceChildren(
                roles.rolesCard({ roles: [{ name: "r", permissions }] }, send));
            draw();
            await press("Add permission to r");
            for (const name in fields) document.forms[0][name].value = fields[name];
            await press("Add");
            for (const answer of sent.length ? ["Cancel", "Revoke"] : []) {
                draw(sent[0].perm);
                place.querySelector("[aria-label^=Revoke]").click();
                await press(answer);
            }
            return sent;""",
            fields={"extent": extent, "key": key, "permType": kind},
        )
        expected = [{"name": "r", "perm": {"permType": kind, **keys}}, {"role": "r", **keys}]
        assert sent == (expected if keys else [])


def test_user_gets_exactly_the_chosen_roles_and_never_an_empty_password(etcd, script):
    for role in "abcd":
        etcd.client.role_add(role)
    etcd.client.user_add("ann", "pw")
    for role in "ab":
        etcd.client.user_grant_role("ann", role)
    script(
        """users.show(place, { signal: new AbortController().signal });
        await press("Edit ann");
        for (const box of document.forms[0].role) box.checked = "ac".includes(box.value);
        await press("Save");
        await until(() => !document.forms.length);
        await press("Add user");
        document.forms[0].elements.name.value = "bob";
        await press("Add");
        await until(() => !document.forms.length);"""
    )
    assert [[*etcd.client.user_get(name)] for name in ("ann", "bob")] == [["a", "c"], []]
    etcd.enable_auth("pw")
    for name, password in (("ann", "pw"), ("ann", ""), ("bob", "")):
        assert script(
            "return api.call('/v3/auth/authenticate', login).then(() => true, () => false);",
            login={"name": name, "password": password},
        ) == bool(password)
