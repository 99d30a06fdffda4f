"""What members and clients advise about certificates. Importing it does not load `ssl`."""

from typing import Final

HOW_TO_RENEW: Final = "on a cluster from `pyetcd init`, run `pyetcd init renew` and `pyetcd apply`"
HOW_TO_RENEW_CLIENTS: Final = f"{HOW_TO_RENEW}, and give the clients their new folders"
