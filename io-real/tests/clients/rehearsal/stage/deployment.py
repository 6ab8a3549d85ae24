"""The parts of the stage, and the order in which they start."""

import contextlib
import functools
import os
import time
import tomllib
from pathlib import Path
from typing import Self

from relays import Region
from two_regions import MAIN, WEST, Regions

import servers
from bridges import Bridge
from homeservers import Synapse
from receiver import Receiver
from rehearsal.install import Installed
from rehearsal.stage.alerts import Monitor
from rehearsal.stage.backend import Backend
from rehearsal.stage.disk import SmallDisk
from rehearsal.stage.network import HUB, PEER_HOST, PEER_SIDE, Network, gateway
from rehearsal.stage.proxy import Proxy
from rehearsal.stage.services import Relay, add_admin_token, init_bridge, init_relay, init_search
from rehearsal.stage.store import Store
from searches import Service
from servers import PATIENCE, Member

REGIONS = {"main": MAIN, "west": WEST}
SHARDS = 2
# All nodes share a few processors, whose delays the preset `lan` would take for failures.
TIMEOUTS = "wan"
# The time in which erased text leaves the data files and the search index.
PURGE = "60s"
WEBHOOK_EVENTS = [
    "message.created",
    "message.erased",
    "message.edited",
    "reaction.changed",
    "member.changed",
    "room.changed",
    "room.deleted",
]


def accept_webhook(request: dict) -> tuple[int, dict]:
    """The receiver's status and headers. The receiver keeps the request, with the time that is added here."""
    request["arrived"] = time.time()
    return 204, {}


class Stage(contextlib.ExitStack):
    """Entering it moves this thread into the hub's network namespace, so start other threads afterwards.

    In global rooms, `site` is the region `eu` and `peer` is `us`. The relays and the bridge serve the tenant `default`.
    With `is_old`, each program is that of the previous release if the installation has it.
    """

    tenants = ("default", "acme")

    def __init__(self, folder: Path, installed: Installed, is_old: bool) -> None:
        super().__init__()
        self.folder = folder.absolute()
        self.installed = installed
        self.is_old = is_old
        self.active = "main"

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def start(self) -> None:
        """SeaweedFS and Synapse take longest, so they start as early as they can."""
        self.folder.mkdir(parents=True, exist_ok=True)
        # No proxy's variable may send a request away from the stage.
        os.environ.update(no_proxy="*", NO_PROXY="*")
        # Frequent polls would add to the latency that the users measure.
        servers.POLL_SECONDS = 0.2
        self.network = self.enter_context(Network())

        self.store = Store(self.folder / "store")
        self.store.spawn()
        self.push(self.store)
        self.bucket = self.store.bucket()
        self.receiver = self.enter_context(Receiver(host=HUB))
        self.receiver.answer = accept_webhook

        self.start_clusters()
        self.init_services()
        self.enter_context(self.homeserver.spawn())
        self.site.region("add", "west")
        self.site.ctl("tenant", "create", "acme", "--timeout", f"{PATIENCE}s")
        self.site.ctl("tenant", "update", "default", "--timeout", f"{PATIENCE}s")
        self.open_to_clients()

        self.store.wait()
        self.connect_edges()
        self.start_services()

        self.proxy.wait()
        self.prometheus.wait()
        for cluster in (self.site, self.peer):
            cluster.ctl("wait", "--timeout", f"{PATIENCE}s")

    def first_program(self, name: str) -> Path:
        old = self.installed.old_server.with_name(name)
        return old if self.is_old and old.exists() else self.installed.server.with_name(name)

    def start_clusters(self) -> None:
        binary = self.installed.old_server if self.is_old else self.installed.server
        options = {"binary": binary, "flags": ["--timeouts", TIMEOUTS]}
        inside = functools.partial(self.network.inside, PEER_SIDE)
        self.site = Regions(self.folder / "cluster", self.network, shards=SHARDS, **options)
        self.peer = Region(self.folder / "peer", "us", ["eu"], inside, host=PEER_HOST, **options)
        self.small_disk = self.enter_context(SmallDisk("c", self.site["c"].folder / "data"))

        proxies = ",".join(gateway(side) for side in range(len(self.network.sides)))
        for cluster in (self.site, self.peer):
            # The nodes share this dictionary. Unlike in other tests, they keep their rate limits and demand TLS.
            cluster.settings.clear()
            cluster.settings.update({"timeouts.purge": PURGE, "http.trusted_proxies": proxies})
            self.push(cluster)

        self.peer.spawn("a")
        self.site.start()
        self.site.install_west()

    def init_services(self) -> None:
        self.homeserver = Synapse(self.folder / "synapse")
        self.search = Service(self.folder / "search")
        self.search.binary = self.first_program("tigerchat-search")
        self.bridge = Bridge(self.folder / "bridge")
        self.bridge.binary = self.first_program("tigerchat-matrix")
        self.relays = {"eu": Relay(self.folder / "relay-eu", 7890), "us": Relay(self.folder / "relay-us", 7891)}
        self.services = {it.folder.name: it for it in (*self.relays.values(), self.search, self.bridge)}

        self.relay_tables = ""
        for region, relay in self.relays.items():
            relay.binary = self.first_program("tigerchat-relay")
            self.relay_tables += init_relay(relay, region, {"eu": self.site, "us": self.peer})
        self.search_tables = init_search(self.search, self.site, self.tenants, PURGE)
        bridge_table = init_bridge(self.bridge, self.site, self.homeserver)

        with (self.site.folder / "operator/tigerchat.toml").open("a") as config:
            config.write(self.relay_tables + bridge_table)

    def open_to_clients(self) -> None:
        self.proxy = self.enter_context(Proxy(self.folder / "nginx", self.active_nodes))
        self.url = self.proxy.url
        self.edges = [self.url.replace("https", "wss")]
        self.ca = self.proxy.ca

        operator = self.site.folder / "operator"
        keys = {"default": operator / "token.key", "acme": operator / "acme.token.key"}
        self.backend = Backend(self.active_nodes, keys)
        self.token = self.backend.token
        self.call = self.backend.call
        self.ask = self.backend.ask
        self.peer_backend = Backend([self.peer["a"]], {"default": self.peer.folder / "operator/token.key"})

    def connect_edges(self) -> None:
        for node in self.site.nodes.values():
            self.configure_edge(node)
            logged = node.reload()
            assert "configuration reloaded" in logged, logged

        self.configure_store(self.peer["a"])
        self.peer.edit_all(lambda text: text + self.relay_tables)

    def configure_edge(self, node: Member) -> None:
        """Adds what each edge of `site` needs in its own file."""
        known = tomllib.loads((node.folder / "tigerchat.toml").read_text())
        if "acme" not in known["tenants"]:
            operator = tomllib.loads((self.site.folder / "operator/tigerchat.toml").read_text())
            node.configure(f"\n[tenants.acme]\nid = {operator['tenants']['acme']['id']}\n")

        node.configure('\n[global_rooms]\nregion = "eu"\npeers = ["us"]\n')
        node.configure(self.search_tables)
        self.configure_store(node)
        for tenant in self.tenants:
            self.receiver.register(node, f"allow_http = true\nevents = {WEBHOOK_EVENTS}\n\n", tenant)

    def configure_store(self, node: Member) -> None:
        self.bucket.configure(node, "allow_http = true\n", sweep_every="3s")

    def start_services(self) -> None:
        self.homeserver.wait()
        if self.bridge.binary.parent == self.installed.server.parent:
            add_admin_token(self.bridge, self.homeserver)

        for service in self.services.values():
            service.spawn()
            self.callback(service.kill)

        own = {name: f"{node.host}:{node.admin_port}" for name, node in self.nodes().items()}
        own |= {name: f"127.0.0.1:{service.admin_port}" for name, service in self.services.items()}
        jobs = {"tigerchat-peer": {name: own.pop(name) for name in ("peer", "relay-us")}, "tigerchat": own}
        self.prometheus = self.enter_context(Monitor(self.folder / "prometheus", self.installed.deploy, jobs))

        for service in self.services.values():
            service.wait()

    @property
    def standby(self) -> str:
        return "west" if self.active == "main" else "main"

    @property
    def active_names(self) -> str:
        return REGIONS[self.active]

    @property
    def standby_names(self) -> str:
        return REGIONS[self.standby]

    @property
    def active_nodes(self) -> list[Member]:
        return [self.site[name] for name in self.active_names]

    def send_clients_to(self, region: str) -> None:
        """Follows a switch or a promotion. Open connections stay where they are until `proxy.restart`."""
        self.active = region
        self.backend.nodes = self.active_nodes
        self.proxy.route(self.active_nodes)

    def nodes(self) -> dict[str, Member]:
        return self.site.nodes | {"peer": self.peer["a"]}

    def processes(self) -> dict[str, int]:
        """The ids of TigerChat's running processes, by names that outlast a restart."""
        programs = self.nodes() | self.services
        return {name: it.process.pid for name, it in programs.items() if it.process.poll() is None}

    def data_folders(self) -> dict[str, Path]:
        """Those of TigerChat's processes. A relay has none."""
        programs = self.nodes() | {"search": self.search, "bridge": self.bridge}
        return {name: it.folder / "data" for name, it in programs.items()}
