"""The parts of the build that depend on environment variables. The rest is in pyproject.toml.

PYETCD_COMPILE=1 compiles the hot path with mypyc; without it, pyetcd runs as plain Python.
PYETCD_AS_ETCD=1 also installs the programs under etcd's names.

Compilation is optional because it needs a C compiler. Editable installs are never compiled, so that
they always run the latest edits. We chose mypyc over Cython, which needs its own type syntax to be
as fast, and over a C extension, which could corrupt memory.
"""

import os
import re
import shlex
import subprocess
import sys
import sysconfig
import tempfile
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from setuptools import setup
from setuptools.command.build_ext import build_ext

# The modules that most requests pass through. Each one adds a few seconds to the build. Command
# modules are excluded, because they inspect their own annotations, which mypyc simplifies.
#
# Rules for code in these modules:
# - mypyc does not compile the methods that `@dataclass` and `NamedTuple` generate, so classes that
#   are instantiated per request have a handwritten `__init__`.
# - Each generated method adds 0.1 ms to startup. Use `eq=False, repr=False` for state that is never
#   compared or printed, and prefer `NamedTuple` to a frozen dataclass, except for exported types,
#   on which programs call `dataclasses.replace`.
# - Generator expressions are evaluated eagerly. Use `map` or a generator function wherever that
#   would stall other clients.
# - An abandoned generator does not run its `finally` block. Modules whose responses release
#   resources there, such as pyetcd/v2/store/listing.py, are therefore not compiled.
# - Annotations are enforced at run time, so duck-typed arguments are rejected. Annotate with a
#   `Protocol` wherever tests pass a substitute.
# - `a, b = map(f, row)` masks exceptions from `f`; use a list instead. Two `except ... as error`
#   clauses in one function share the first one's type; use different names.
# - `x in some_bytes` raises and catches an internal error if `x` is a `bytes` object. To look for a
#   single byte, use an integer.
# - Exceptions cannot have properties, because reading one from another module crashes the process.
# - `isinstance(x, A | B)` creates a union each time; `isinstance(x, (A, B))` compares two pointers.
# - `@mypyc_attr(acyclic=True)` hides instances from the garbage collector, so any that are part of
#   a reference cycle leak. Also avoid it for classes whose instances can nest 50 levels deep, such
#   as transactions or the versions of a key: when Python frees those, it writes to a header that
#   only GC-tracked objects have.
# - These modules also run uncompiled, where `super().__init__`, keyword arguments to a constructor
#   and enum member lookups each cost as much as several calls. Per-request code avoids them.
# - Multiplication is only fast if both integers fit in 30 bits. Appending to an `array` is slow.
COMPILED = {
    "raft": [
        "raft/types.py",
        "raft/durations.py",
        "raft/runtime/batching.py",
        "raft/consensus/cluster_time.py",
        "raft/messages.py",
        "raft/consensus/quorum.py",
        "raft/consensus/log.py",
        "raft/consensus/lag.py",
        "raft/consensus/progress.py",
        "raft/membership.py",
        "raft/consensus/linearizable_reads.py",
        "raft/interfaces.py",
        "raft/consensus/config.py",
        "raft/consensus/state.py",
        "raft/consensus/leadership_transfer.py",
        "raft/consensus/successor_search.py",
        "raft/consensus/follower.py",
        "raft/consensus/candidate.py",
        "raft/consensus/replicator.py",
        "raft/consensus/leader.py",
        "raft/consensus/elections.py",
        "raft/consensus/core.py",
        "raft/runtime/driver.py",
        "raft/codec.py",
        "raft/storage/segment.py",
        "raft/storage/wal.py",
        "raft/runtime/disk_threads.py",
        "raft/runtime/node.py",
        "raft/transport/stream.py",
        "raft/transport/channel.py",
        "raft/transport/resend.py",
    ],
    "pyetcd": [
        "pyetcd/protocol/v2_errors.py",
        "pyetcd/base/scheduler.py",
        "pyetcd/v2/store/event.py",
        "pyetcd/server/expiration_queue.py",
        "pyetcd/v2/store/history.py",
        "pyetcd/v2/store/go_json.py",
        "pyetcd/v2/store/node.py",
        "pyetcd/v2/store/snapshot.py",
        "pyetcd/v2/store/stats.py",
        "pyetcd/v2/store/store.py",
        "pyetcd/v2/store/tree.py",
        "pyetcd/v2/store/watch.py",
        "pyetcd/v3/transport/sampler.py",
        "pyetcd/v3/transport/counts.py",
        "pyetcd/v3/transport/pacing.py",
        "pyetcd/v3/transport/grpc.py",
        "pyetcd/protocol/messages/wire.py",
        "pyetcd/protocol/messages/message.py",
        "pyetcd/protocol/messages/parts.py",
        "pyetcd/protocol/messages/kv.py",
        "pyetcd/protocol/messages/rpc.py",
        "pyetcd/protocol/v3_errors.py",
        "pyetcd/v3/store/version.py",
        "pyetcd/v3/store/keys.py",
        "pyetcd/v3/store/ranges.py",
        "pyetcd/v3/store/compare.py",
        "pyetcd/v3/store/branch.py",
        "pyetcd/v3/store/leases.py",
        "pyetcd/v3/store/watch.py",
        "pyetcd/v3/store/prefixes.py",
        "pyetcd/v3/store/watchers.py",
        "pyetcd/v3/store/history.py",
        "pyetcd/v3/store/frozen.py",
        "pyetcd/v3/store/snapshot.py",
        "pyetcd/v3/store/deletions.py",
        "pyetcd/v3/store/resumption.py",
        "pyetcd/v3/store/large_range.py",
        "pyetcd/v3/store/reading.py",
        "pyetcd/v3/store/store.py",
        "pyetcd/v3/machine/requests.py",
        "pyetcd/v3/machine/revision_times.py",
        "pyetcd/v3/machine/state.py",
        "pyetcd/v3/services/quota.py",
        "pyetcd/v3/services/guard.py",
        "pyetcd/v3/services/service.py",
        "pyetcd/v3/services/leader_check.py",
        "pyetcd/v3/services/checks.py",
        "pyetcd/v3/services/pagination.py",
        "pyetcd/v3/services/kv.py",
        "pyetcd/v3/services/watch_events.py",
        "pyetcd/v3/services/watch_delivery.py",
        "pyetcd/v3/services/watch.py",
        "pyetcd/v3/services/keep_alive.py",
        "pyetcd/http/body.py",
        "pyetcd/http/budget.py",
        "pyetcd/http/outbox.py",
        "pyetcd/http/departures.py",
        "pyetcd/http/flushes.py",
        "pyetcd/http/form.py",
        "pyetcd/protocol/framing/frames.py",
        "pyetcd/protocol/framing/header_memory.py",
        "pyetcd/protocol/framing/hpack.py",
        "pyetcd/http/http2.py",
        "pyetcd/http/http2_settings.py",
        "pyetcd/http/request_head.py",
        "pyetcd/http/pipeline.py",
        "pyetcd/http/protocol.py",
        "pyetcd/http/request.py",
        "pyetcd/http/response.py",
        "pyetcd/http/router.py",
        "pyetcd/http/streams.py",
        "pyetcd/http/uploads.py",
        "pyetcd/server/consistency_check.py",
        "pyetcd/server/apply.py",
        "pyetcd/server/requests/waiters.py",
        "pyetcd/server/requests/request_ids.py",
        "pyetcd/server/requests/proposals.py",
        "pyetcd/server/expiry.py",
        "pyetcd/server/serving.py",
        "pyetcd/server/server.py",
        "pyetcd/server/peer_events.py",
        "pyetcd/server/snapshots.py",
        "pyetcd/server/memory/budget.py",
        "pyetcd/server/memory/sizes.py",
        "pyetcd/server/traffic.py",
        "pyetcd/v2/state.py",
        "pyetcd/v2/api/keys.py",
        "pyetcd/v2/api/parameters.py",
        "pyetcd/v2/api/watch.py",
    ],
}


def require_compiler():
    """Exit with instructions unless there is a C compiler that can find Python's headers."""
    compiler = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")
    command = [*compiler, "-E", "-I" + sysconfig.get_path("include"), "-"]
    try:
        done = subprocess.run(command, input=b"#include <Python.h>", capture_output=True)
        found = done.returncode == 0
    except OSError:
        found = False
    if not found:
        sys.exit(
            "PYETCD_COMPILE=1 needs a C compiler and Python's headers: install gcc and python3-dev,"
            " or unset the variable"
        )


def extensions(directory):
    """Translate the hot path to C in `directory`, and return the extensions to compile."""
    require_compiler()
    from mypyc.build import mypycify

    report("translating Python to C")
    options = ["--config-file=", f"--cache-dir={directory}/mypy", "--ignore-missing-imports"]
    found = mypycify(
        [*options, *COMPILED["raft"], *COMPILED["pyetcd"]],
        # -O2 takes much longer to build for a negligible gain in speed. CI sets level 0.
        opt_level=os.environ.get("MYPYC_OPT_LEVEL", "1"),
        debug_level="0",
        # One C file per module, so that they can be compiled in parallel.
        multi_file=True,
        separate=[(paths, package) for package, paths in COMPILED.items()],
        target_dir=f"{directory}/c",
    )
    for extension in found:
        # Hidden visibility allows direct calls. -fcommon is needed because every C file defines the
        # other package's export table.
        extension.extra_compile_args += ["-fvisibility=hidden", "-fcommon"]
        if sys.platform == "linux":
            extension.extra_compile_args += ["-fno-plt"]  # Saves a jump in each call into Python.
    return found


def report(progress):
    """Print a line of progress, which `pip --verbose` and the Makefile show."""
    print(f"compiling pyetcd: {progress}", flush=True)


class ParallelBuild(build_ext):
    """Compiles the C files on all cores, where setuptools would use one core per extension."""

    def build_extensions(self):
        cores = os.sched_getaffinity(0) if hasattr(os, "sched_getaffinity") else ()
        self.parallel = len(cores) or os.cpu_count() or 1
        folders = {folder for module in self.extensions for folder in module.include_dirs}
        compiler = [
            *self.compiler.compiler_so,
            *self.extensions[0].extra_compile_args,
            *(f"-I{folder}" for folder in [*sorted(folders), *self.compiler.include_dirs]),
        ]
        uses = Counter(path for module in self.extensions for path in module.sources)
        # Both packages link mypyc's runtime library, which is small and hot enough for -O2.
        flags = {path: ["-O2"] if count > 1 else [] for path, count in uses.items()}
        with ThreadPoolExecutor(self.parallel) as pool:
            compile_all(pool, compiler, flags)
        for extension in self.extensions:
            extension.extra_objects, extension.sources = (
                [f"{path}.o" for path in extension.sources],
                [],
            )
        report("linking")
        super().build_extensions()


def compile_all(pool, compiler, sources):
    """Compile each FILE to FILE.o, precompiling the headers that several files share.

    `sources` maps each file to its additional flags.
    """
    by_includes = defaultdict(list)
    for path in sources:
        includes = re.match(r'(#include .*\.h[>"]\n)*', Path(path).read_text("utf-8"))[0]
        # gcc can crash if a header was precompiled with other flags.
        if not sources[path]:
            by_includes[includes].append(path)
    commands = {
        source: [*compiler, *sources[source], "-c", source, "-o", f"{source}.o"]
        for source in sources
    }

    def precompile(includes, paths):
        header = Path(f"{paths[0]}.h")
        header.write_text(includes, "utf-8")
        command = [*compiler, "-x", "c-header", header, "-o", f"{header}.gch"]
        # If precompiling fails, the headers are simply parsed for each file.
        if subprocess.run(command, capture_output=True).returncode == 0:
            for path in paths:
                commands[path] += ["-include", header]

    shared = {text: paths for text, paths in by_includes.items() if text and len(paths) > 1}
    list(pool.map(precompile, shared, shared.values()))
    # The largest files go first, so that all cores finish at about the same time.
    ordered = sorted(sources, key=os.path.getsize, reverse=True)
    total, done = sum(map(os.path.getsize, ordered)), 0
    results = pool.map(subprocess.check_call, [commands[path] for path in ordered])
    for path, _ in zip(ordered, results, strict=True):
        before, done = done, done + os.path.getsize(path)
        if 10 * done // total > 10 * before // total:
            report(f"{100 * done // total} % of the C code")


def is_set(variable):
    return os.environ.get(variable, "0") not in ("", "0")


def description():
    """Return the README for a package index, which cannot show the repository's other files."""
    text = Path("README.md").read_text("utf-8").partition("\n## Documentation")[0]
    text = re.sub(r"!\[[^]]*\]\([^)]*\)\n*", "", text)
    return re.sub(r"\[([^]]+)\]\((?!http)[^)]*\)", r"\1", text)


def version():
    """Return the version, plus the commit unless it is the tagged release: 1.1.0+g1a2b3c4."""
    if (released := Path("PKG-INFO")).exists():
        return re.search("^Version: (.+)", released.read_text("utf-8"), re.MULTILINE)[1]
    number = re.search('VERSION: Final = "(.+)"', Path("pyetcd/version.py").read_text("utf-8"))[1]
    if not Path(".git").exists():
        return number  # a source archive
    command = ["git", "log", "-1", "--format=%h %D", "--decorate-refs=refs/tags"]
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=True)
        commit, _, tags = done.stdout.strip().partition(" ")
    except (OSError, subprocess.CalledProcessError):
        return number
    return number if f"tag: v{number}" in tags.split(", ") else f"{number}+g{commit}"


PROGRAMS = {"pyetcd": "pyetcd.__main__:main", "pyetcdctl": "pyetcd.ctl:main"}
if is_set("PYETCD_AS_ETCD"):
    PROGRAMS |= {
        "etcd": PROGRAMS["pyetcd"],
        "etcdctl": PROGRAMS["pyetcdctl"],
        "etcdutl": "pyetcd.ctl.utl:main",
    }
compiles = is_set("PYETCD_COMPILE")
# Build in a fresh directory, because setuptools would include stale modules from an earlier build.
with tempfile.TemporaryDirectory() as build:
    setup(
        version=version(),
        long_description=description(),
        long_description_content_type="text/markdown",
        # pip installs this only for the duration of the build.
        setup_requires=["mypy==2.4.1"] if compiles else [],
        entry_points={
            "console_scripts": [f"{name} = {main}" for name, main in PROGRAMS.items()],
            "pytest11": ["pyetcd.pytest_plugin = pyetcd.pytest_plugin"],
            "pyinstaller40": ["hook-dirs = pyetcd.base.pyinstaller:hook_directories"],
        },
        ext_modules=extensions(build) if compiles and "bdist_wheel" in sys.argv else [],
        options={"build": {"build_base": build}},
        cmdclass={"build_ext": ParallelBuild},
    )
