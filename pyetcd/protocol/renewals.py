"""How a client lets a member delay a lease renewal, so that it shares a log entry with others."""

from typing import Final

# The gRPC metadata, with the value "true", of a LeaseKeepAlive call that nobody waits for
BACKGROUND_METADATA: Final = "pyetcd-background"
MAX_DELAY_SECONDS: Final = 0.4
