"""Installed as `pyetcd.py` or `raft.py`, this module turns itself into the package of that name.

Python prefers a package to a module in the same directory, so it never hides pyetcd-server's copy.
"""


def _load() -> None:
    import os
    from importlib.machinery import PathFinder
    from importlib.util import module_from_spec

    folder = {"pyetcd": "pyetcd_client", "raft": "pyetcd_raft"}[__name__]
    directory = os.path.join(os.path.dirname(__file__), folder)
    spec = PathFinder.find_spec(__name__, [directory])
    if spec is None or spec.loader is None:
        raise ImportError(f"{directory} is missing; copy it together with {__file__}")
    # Keep this module and its spec, because other threads may already be waiting for them.
    vars(__spec__).update(vars(spec))
    globals().update(vars(module_from_spec(spec)), __spec__=__spec__)
    exec(spec.loader.get_code(__name__), globals())


_load()
