"""The CRC-32 that protects log and snapshot files.

zlib-ng computes the same values as zlib about ten times as fast, which shortens a restart with a
large state. pyetcd installs it, but `raft` also works without it.
"""

try:
    from zlib_ng.zlib_ng import crc32
except ImportError:
    from zlib import crc32

__all__ = ["crc32"]
