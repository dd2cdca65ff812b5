"""A network between containers: each has a namespace and an address, and a name server knows their names."""

import socket
import threading
from pathlib import Path

from containers import Mount, output_of

# The addresses exist only in the namespaces of the check.
PREFIX = "10.48.0."
GATEWAY = f"{PREFIX}1"
DNS_HEADER_BYTES = 12
# The largest message of DNS over UDP, RFC 1035 §4.2.1.
DNS_MESSAGE_BYTES_MAX = 512


class Network:
    def __init__(self, directory: Path, resolver_options: str = "") -> None:
        self.addresses: dict[str, str] = {}
        self.hosts = 1
        output_of("ip", "link", "add", "name", "switch", "up", "type", "bridge")
        # A bridge without an address of its own takes that of a port, and changes it when the port goes.
        output_of("ip", "link", "set", "switch", "address", "02:00:00:00:00:01")
        output_of("ip", "address", "add", f"{GATEWAY}/24", "dev", "switch")
        self.resolver = Mount(directory / "resolv.conf", "/etc/resolv.conf", is_read_only=True)
        self.resolver.source.write_text(f"nameserver {GATEWAY}\n{resolver_options}")
        self.server = socket.socket(type=socket.SOCK_DGRAM)
        self.server.bind((GATEWAY, 53))
        threading.Thread(target=self.serve_names, daemon=True).start()

    def attach(self, name: str) -> str:
        """Gives the name an address that no container has had, and returns the name of its namespace."""
        self.hosts += 1
        namespace, address = f"host-{self.hosts}", f"{PREFIX}{self.hosts}"
        output_of("ip", "netns", "add", namespace)
        output_of("ip", "link", "add", namespace, "type", "veth", "peer", "name", "eth0", "netns", namespace)
        output_of("ip", "link", "set", namespace, "master", "switch", "up")
        inside = f"address add {address}/24 dev eth0\nlink set eth0 up\nlink set lo up\n"
        output_of("ip", "-netns", namespace, "-batch", "-", given=inside)
        self.addresses[name] = address
        return namespace

    def detach(self, name: str) -> None:
        """The name no longer resolves, and its address falls silent."""
        output_of("ip", "link", "delete", f"host-{self.addresses.pop(name).removeprefix(PREFIX)}")

    def serve_names(self) -> None:
        while True:
            query, sender = self.server.recvfrom(DNS_MESSAGE_BYTES_MAX)
            self.server.sendto(self.answer(query), sender)

    def answer(self, query: bytes) -> bytes:
        """Answers a question for an IPv4 address, RFC 1035 §4.1. Other questions get no records."""
        labels, at = [], DNS_HEADER_BYTES
        while length := query[at]:
            labels.append(query[at + 1 : at + 1 + length].decode())
            at += 1 + length
        question = query[DNS_HEADER_BYTES : at + 5]
        address = self.addresses.get(".".join(labels))
        flags = b"\x85\x80" if address else b"\x85\x83"
        if address is None or question[-4:-2] != b"\x00\x01":
            return query[:2] + flags + b"\x00\x01" + bytes(6) + question
        # The name of the question, type A, class IN, no time to live, and four bytes.
        record = b"\xc0\x0c\x00\x01\x00\x01" + bytes(4) + b"\x00\x04" + socket.inet_aton(address)
        return query[:2] + flags + b"\x00\x01\x00\x01" + bytes(4) + question + record
