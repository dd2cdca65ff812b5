"""Asks a node over HTTP and over the protocol of Redis, each time on a new connection."""

import http.client
import socket
import ssl
from dataclasses import dataclass
from pathlib import Path

# Longer than the 2 s after which a node answers that a request has timed out.
TIMEOUT_SECONDS = 10
# The status of a request that got no answer.
NO_ANSWER = 0


@dataclass
class Client:
    host: str
    token: str | None = None
    # With a file of authorities, the client speaks HTTPS.
    authority: Path | None = None

    def http(self, method: str, path: str, body: str | None = None, port: int = 8100) -> tuple[int, str]:
        connection = http.client.HTTPConnection(self.host, port, timeout=TIMEOUT_SECONDS)
        if self.authority:
            context = ssl.create_default_context(cafile=self.authority)
            connection = http.client.HTTPSConnection(self.host, port, timeout=TIMEOUT_SECONDS, context=context)
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return response.status, response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            return NO_ANSWER, str(error)
        finally:
            connection.close()

    def redis(self, command: str) -> str:
        """Returns the reply to one inline command: its first line, or the text of a bulk string."""
        with socket.create_connection((self.host, 6379), TIMEOUT_SECONDS) as link, link.makefile("rb") as replies:
            for line in [f"AUTH {self.token}", command] if self.token else [command]:
                link.sendall(f"{line}\r\n".encode())
                reply = replies.readline().decode().strip()
                if reply.startswith("-"):
                    return reply
            return replies.readline().decode().strip() if reply.startswith("$") and reply != "$-1" else reply
