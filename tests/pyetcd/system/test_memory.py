import platform
import subprocess
import sys

import pytest

PROGRAM = """
import resource
from pyetcd.system import memory

def page_faults():
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    buffers = [b"x" * 1_000_000 for _ in range(30)]
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before

memory.keep_large_buffers()
first, second = page_faults(), page_faults()
kept = memory.anonymous_memory()
memory.release_free_memory()
print(first, second, kept - memory.anonymous_memory())
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs glibc")
def test_large_buffers_are_reused_until_they_are_released():
    output = subprocess.check_output([sys.executable, "-c", PROGRAM], timeout=60)
    first, second, released = map(int, output.split())
    assert second < first / 4
    assert released > 20_000_000
