"""The errors of the v2 API, which its client raises."""

from pyetcd.protocol.v2_errors import *  # noqa: F403
