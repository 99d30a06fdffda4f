"""Ordinary incidents, each of which befalls one member of a cluster from `pyetcd init`.

An incident stops and restarts that member as it needs. Whatever it registers on the exit stack is
undone before the member gets its usual settings back.
"""

import copy
import select
import shutil
import socket
import socketserver
import ssl
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from threading import Thread
from urllib.parse import urlsplit

from scripts.harness.deployment import DOMAIN, Deployment
from scripts.harness.faketime import shifted_clock
from scripts.harness.hosts import Hosts
from scripts.harness.init_cluster import InitCluster
from scripts.harness.processes import COMMAND, free_port

LOOPBACK = "127.0.0.1"
CLONE = "127.0.0.9"


class _Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True

    def handle_error(self, *_: object) -> None:
        """Ignore the clients that hang up."""


class _NotFound(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_error(404, "secret")

    def log_message(self, *_: object) -> None:
        pass


@dataclass
class Scene:
    cluster: InitCluster
    directory: Path
    stack: ExitStack
    position: int = -1

    def __post_init__(self) -> None:
        self.member = self.cluster.members[self.position]
        self.host = urlsplit(self.member.peer_url).hostname
        self.peer_port = urlsplit(self.member.peer_url).port

    # The incidents

    def exit(self) -> None:
        self.member.kill()

    def pause(self) -> None:
        self.member.stop()

    def lose_machine(self) -> None:
        self.member.kill()
        self._drop_connections(self.peer_port)

    def block_client_port(self) -> None:
        self._restart(ETCD_LISTEN_CLIENT_URLS=f"https://{LOOPBACK}:{free_port()}")
        self._drop_connections(urlsplit(self.member.client_url).port)

    def lose_name(self) -> None:
        hosts = self.cluster.hosts.path
        self.stack.callback(hosts.write_text, text := hosts.read_text())
        hosts.write_text(text.replace(self.host, f"other.{DOMAIN}"))

    def lose_name_and_restart(self) -> None:
        self.lose_name()
        self._restart()

    def drop_large_packets(self) -> None:
        port = free_port()
        self._restart(ETCD_LISTEN_PEER_URLS=f"https://{LOOPBACK}:{port}")
        self._forward((LOOPBACK, self.peer_port), port, max_bytes=500)

    def revert_certificates(self) -> None:
        other = Deployment(self.directory, {self.member.name: self.host}).settings(self.member.name)
        self._restart(**{name: path for name, path in other.items() if _is_peer_file(name)})

    def set_clock_back(self) -> None:
        self._restart(**shifted_clock("-200d"))

    def mount_other_disk(self) -> None:
        """Start another cluster, in which the member has the same ID."""
        self._restart(
            ETCD_DATA_DIR=str(self.directory / "data"),
            ETCD_BACKUP_DIR=str(self.directory),
            ETCD_INITIAL_CLUSTER=f"{self.member.name}={self.member.peer_url}",
            ETCD_INITIAL_CLUSTER_STATE="new",
        )

    def run_http_server(self) -> None:
        self.member.kill()
        self._serve(_Server((LOOPBACK, self.peer_port), _NotFound))

    def run_https_server(self) -> None:
        self.member.kill()
        settings, tls = self.member.variables(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(settings["ETCD_PEER_CERT_FILE"], settings["ETCD_PEER_KEY_FILE"])
        server = _Server((LOOPBACK, self.peer_port), _NotFound)
        server.socket = tls.wrap_socket(
            server.socket, server_side=True, do_handshake_on_connect=False
        )
        self._serve(server)

    def leave_proxy_behind(self) -> None:
        self.member.kill()
        self._forward((LOOPBACK, self.peer_port), free_port())

    def boot_clone(self) -> None:
        """Start a copy whose names lead to proxies, which connect from another address."""
        clone, data = copy.copy(self.member), self.directory / "data"
        self.member.stop()
        shutil.copytree(self.member.data_dir, data)
        self.member.cont()
        peers = [urlsplit(member.peer_url) for member in self.cluster.members]
        for peer in peers[:-1]:
            self._forward((CLONE, peer.port), peer.port, source=CLONE)
        hosts = Hosts(self.directory / "hosts", {peer.hostname: CLONE for peer in peers})
        clone.process, clone.command = None, hosts.enter(COMMAND)
        clone.log_path = self.directory / "clone.log"
        clone.environment = {
            "ETCD_DATA_DIR": str(data),
            "ETCD_BACKUP_DIR": str(self.directory),
            "ETCD_LISTEN_CLIENT_URLS": f"https://{CLONE}:{free_port()}",
            "ETCD_LISTEN_PEER_URLS": f"https://{CLONE}:{self.peer_port}",
        }
        clone.start()
        self.stack.callback(clone.close)

    # Their parts

    def _restart(self, **variables: str) -> None:
        self.member.kill()
        self.member.environment = self.member.environment | variables
        self.member.start()

    def _drop_connections(self, port: int) -> None:
        """Fill a port's backlog, so that the kernel drops further attempts as a firewall would."""
        self.stack.enter_context(socket.create_server((LOOPBACK, port), backlog=0))
        with suppress(TimeoutError):  # A member may have filled it already.
            self.stack.enter_context(socket.create_connection((LOOPBACK, port), timeout=1))

    def _forward(
        self, address: tuple[str, int], port: int, source: str = LOOPBACK, max_bytes: int = 1 << 16
    ) -> None:
        """Forward connections to a local port. A piece above `max_bytes` stalls its connection."""

        def forward(client: socket.socket, *_: object) -> None:
            with socket.create_connection((LOOPBACK, port), source_address=(source, 0)) as server:
                is_stalled = False
                while True:
                    ready = select.select([client, server], [], [])[0][0]
                    if not (data := ready.recv(1 << 16)):
                        return
                    if not (is_stalled := is_stalled or len(data) > max_bytes):
                        (server if ready is client else client).sendall(data)

        self._serve(_Server(address, forward))

    def _serve(self, server: _Server) -> None:
        self.stack.enter_context(server)
        Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        self.stack.callback(server.shutdown)


def _is_peer_file(variable: str) -> bool:
    return variable.startswith("ETCD_PEER_") and variable.endswith("_FILE")
