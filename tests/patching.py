"""Replaces methods without breaking the shared test server, which runs in a thread meanwhile."""


def patch_new_instances(monkeypatch, owner, name, replacement):
    """Replace a method only in the instances that are created from now on."""
    init = owner.__init__

    def patched_init(self, *args, **options):
        setattr(self, name, replacement)
        init(self, *args, **options)

    monkeypatch.setattr(owner, "__init__", patched_init)
