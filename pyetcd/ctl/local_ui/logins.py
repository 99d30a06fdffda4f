"""The tokens with which `pyetcdctl ui` forwards requests, none of which reaches the browser.

Once the command has exited, any local user can listen on its port, and would receive whatever a
page that is still open sends. After a login in the browser, the page therefore gets a stand-in for
the token, which is worthless without this process.
"""

import json
import secrets

from pyetcd.client.v3.gateway import LOGIN_NEEDED, GatewayClient


class Logins:
    def __init__(self, gateway: GatewayClient) -> None:
        self._gateway = gateway
        # The tokens of the logins in the browser, by their stand-ins
        self._tokens: dict[str, str] = {}

    async def token(self, stand_in: str) -> str:
        """Return the token for a request, or "" if it needs none.

        A login in the browser overrides `--user`. Raises ClientError if `--user` cannot log in,
        because the request must not run as the certificate's user instead.
        """
        if stand_in:
            # The member rejects an unknown stand-in, which makes the page ask for a login.
            return self._tokens.get(stand_in, stand_in)
        if self._gateway.has_user and not self._gateway.token:
            await self._gateway.log_in("")
        return self._gateway.token

    async def renew(self, token: str, error: bytes) -> bool:
        """Log `--user` in again if an error response calls for it, and return whether it did.

        Raises ClientError if the login fails.
        """
        if not self._gateway.has_user or not any(text.encode() in error for text in LOGIN_NEEDED):
            return False
        await self._gateway.log_in(token)
        return True

    def conceal(self, login_response: bytes) -> bytes:
        """Return the response to a successful login, with a stand-in for its token."""
        fields = json.loads(login_response)
        stand_in = secrets.token_hex(16)
        self._tokens[stand_in] = fields["token"]
        return json.dumps(fields | {"token": stand_in}).encode()
