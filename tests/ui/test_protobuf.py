"""Objects of Kubernetes, and other protobuf, in a browser."""

from base64 import b64encode

import pytest
import yaml

from pyetcd.testing.gateway import call

pytestmark = pytest.mark.slow


def field(number: int, value: int | str | bytes) -> bytes:
    """Encode a field of a message."""
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    data = value.encode() if isinstance(value, str) else value
    return varint(number << 3 | 2) + varint(len(data)) + data


def varint(number: int) -> bytes:
    data = b""
    while number > 127:
        data += bytes([number & 127 | 128])
        number >>= 7
    return data + bytes([number])


def kubernetes(version: str, kind: str, message: bytes) -> bytes:
    """Put an object into the envelope in which Kubernetes stores it."""
    envelope = field(1, field(1, version) + field(2, kind)) + field(2, message)
    return b"k8s\0" + envelope + field(3, "") + field(4, "")


def shown(etcd, page, value: bytes) -> str:
    call(etcd.url, "kv/put", key=b64encode(b"key").decode(), value=b64encode(value).decode())
    page.goto(f"{etcd.url}/ui/#/keys/key")
    page.reload()
    return page.locator("pre.value").inner_text()


LABELS = field(11, field(1, "app") + field(2, "web")) + field(11, field(1, "n") + field(2, "1"))
META = (
    field(1, "web-1") + field(3, "shop") + field(7, 0) + field(8, field(1, 1_766_500_000)) + LABELS
)


def test_kubernetes_objects_show_their_field_names(etcd, page):
    port = field(1, "http") + field(3, 80)
    container = field(1, "nginx") + field(2, "nginx:1.29") + field(3, "run") + field(6, port)
    limits = field(1, "memory") + field(2, field(1, "128Mi"))
    container += field(8, field(1, limits))
    spec = field(2, container) + field(3, "Always") + field(11, 1) + field(99, "new")
    pod = (
        field(1, META + field(17, field(1, "hidden")))
        + field(2, spec)
        + field(3, field(1, "Running"))
    )
    text = shown(etcd, page, kubernetes("v1", "Pod", pod))
    assert yaml.load(text, yaml.BaseLoader) == {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": "web-1",
            "namespace": "shop",
            "generation": "0",
            "creationTimestamp": "2025-12-23T14:26:40Z",
            "labels": {"app": "web", "n": "1"},
        },
        "spec": {
            "containers": [
                {
                    "name": "nginx",
                    "image": "nginx:1.29",
                    "command": ["run"],
                    "ports": [{"name": "http", "containerPort": "80"}],
                    "resources": {"limits": {"memory": "128Mi"}},
                }
            ],
            "restartPolicy": "Always",
            "hostNetwork": "true",
        },
        "status": {"phase": "Running"},
    }
    # A text, which could be mistaken for a number
    assert 'n: "1"' in text
    page.get_by_text("cannot be edited here").wait_for()
    assert all_fields(page)["spec"]["field_99"] == "new"


def all_fields(page):
    page.get_by_role("button", name="All fields").click()
    return yaml.safe_load(page.locator("pre.value").inner_text())


@pytest.mark.extended
def test_unknown_fields_are_collapsed_and_expand_after_the_known_ones(etcd, page):
    spec = field(1, field(1, "data")) + field(12, 0) + field(19, "default")
    text = shown(etcd, page, kubernetes("v1", "Pod", field(2, spec)))
    assert yaml.safe_load(text)["spec"] == {"volumes": "…", "schedulerName": "default"}
    assert [*all_fields(page)["spec"].items()] == [
        ("volumes", {1: "data"}),
        ("schedulerName", "default"),
        ("field_12", 0),
    ]


@pytest.mark.extended
def test_string_that_is_also_a_valid_message_stays_a_string(etcd, page):
    value = field(1, "x" * 32).decode()
    container = field(7, field(1, "NAME") + field(2, value))
    text = shown(etcd, page, kubernetes("v1", "Pod", field(2, field(2, container))))
    assert yaml.safe_load(text)["spec"]["containers"][0]["env"][0]["value"] == value


@pytest.mark.extended
def test_kubernetes_config_maps_keep_their_line_breaks(etcd, page):
    data = field(1, "nginx.conf") + field(2, "server {\n  listen 80;\n}\n")
    settings = kubernetes("v1", "ConfigMap", field(1, META) + field(2, data))
    text = shown(etcd, page, settings)
    assert yaml.safe_load(text + "\n")["data"] == {"nginx.conf": "server {\n  listen 80;\n}\n"}
    unknown = kubernetes("example.com/v1", "Other", field(1, META) + field(2, field(1, "it")))
    assert [*yaml.safe_load(shown(etcd, page, unknown))] == ["apiVersion", "kind", "metadata"]
    assert all_fields(page)["field_2"] == {1: "it"}


@pytest.mark.extended
def test_unknown_protobuf_is_shown_with_field_numbers_and_raw_bytes(etcd, page):
    message = (
        field(1, "hello") + field(2, 2**64 - 1) + field(3, field(1, "x" * 10)) + field(3, b"\xff")
    )
    text = shown(etcd, page, message)
    assert yaml.safe_load(text) == {1: "hello", 2: -1, 3: [{1: "x" * 10}, "/w=="]}
    page.get_by_role("button", name="Hex").click()
    page.get_by_text("0000  0a 05 68 65 6c 6c 6f").wait_for()
    for value in (b"k8s\0", b"k8s\0\x0a\x7f", b"\x1b[31mred", b"\x0a" * 5):
        assert shown(etcd, page, value)
        assert not page.get_by_role("button", name="All fields").count()
    nested = b""
    for _ in range(3000):
        nested = field(1, nested)
    assert shown(etcd, page, nested).startswith("1:")
