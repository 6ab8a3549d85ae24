"""The folders of the relays, the search service and the bridge. Each `init` returns the tables for the cluster."""

import hmac
import secrets
import subprocess
from collections.abc import Sequence
from pathlib import Path

import relays

import bridges
import searches
from homeservers import Synapse, exchange
from operated import Site
from rehearsal.stage.network import HUB
from servers import Node


def edge_urls(site: Site) -> list[str]:
    """They include those of the standby."""
    return [f"wss://{node.host}:{node.port}" for node in site.nodes.values()]


def edge_flags(site: Site) -> list[str]:
    return [f"--ca={site['a'].ca}", *(f"--edge={url}" for url in edge_urls(site))]


class Relay(Node):
    """Unlike `relays.Relay`, it keeps its admin port over a restart, as Prometheus needs."""

    binary = relays.RELAY

    def __init__(self, folder: Path, admin_port: int) -> None:
        self.folder = folder
        self.config = folder / "relay.toml"
        self.log = folder / "relay.log"
        self.admin_port = admin_port

    def spawn(self) -> None:
        variables = {"TIGERCHAT_LISTEN_ADMIN": f"127.0.0.1:{self.admin_port}"}
        with self.log.open("a") as log:
            self.process = subprocess.Popen([self.binary, "run", "--config", self.config], stderr=log, env=variables)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


def init_relay(relay: Relay, region: str, clusters: dict[str, Site]) -> str:
    flags = [f"--region={region}"]
    for name, site in clusters.items():
        flags.append(f"--ca={name}={site['a'].ca}")
        flags += [f"--url={name}={url}" for url in edge_urls(site)]
    return relays.command("init", relay.folder, *flags, binary=relay.binary)


def init_search(search: searches.Service, site: Site, tenants: Sequence[str], purge: str) -> str:
    tables = search.init(*edge_flags(site), *(f"--tenant={tenant}" for tenant in tenants))
    search.edit(f"127.0.0.1:{search.port}", f"0.0.0.0:{search.port}")
    search.edit('purge = "1h"', f'purge = "{purge}"')
    return f'{tables}\n[search]\nurl = "http://{HUB}:{search.port}"\nallow_http = true\n'


def init_bridge(bridge: bridges.Bridge, site: Site, homeserver: Synapse) -> str:
    homeserver.settings["app_service_config_files"] = [str(bridge.folder / "registration.yaml")]
    homeserver.settings["registration_shared_secret"] = secrets.token_hex()

    flags = [f"--homeserver={homeserver.url}", f"--server-name={homeserver.name}", f"--listen=127.0.0.1:{bridge.port}"]
    return bridges.command("init", bridge.folder, *flags, *edge_flags(site), binary=bridge.binary)


def add_admin_token(bridge: bridges.Bridge, homeserver: Synapse) -> None:
    """Lets the bridge delete erased files after its next start. The bridge of 0.1.2 does not know the setting."""
    url = f"{homeserver.url}/_synapse/admin/v1/register"
    account = {"nonce": exchange("GET", url, None)[1]["nonce"], "username": "admin", "password": secrets.token_hex()}
    signed = "\0".join([*account.values(), "admin"])
    mac = hmac.new(homeserver.settings["registration_shared_secret"].encode(), signed.encode(), "sha1")
    status, reply = exchange("POST", url, None, account | {"admin": True, "mac": mac.hexdigest()})
    assert status == 200, reply

    token_file = bridge.folder / "admin.token"
    token_file.touch(0o600)
    token_file.write_text(reply["access_token"])

    config = bridge.config.read_text()
    assert "[matrix]\n" in config
    bridge.config.write_text(config.replace("[matrix]\n", '[matrix]\nadmin_token_file = "admin.token"\n'))
