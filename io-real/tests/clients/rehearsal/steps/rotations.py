"""Rotations of keys and certificates. Each function names its page of the manual."""

import socket
import ssl
import subprocess
from pathlib import Path
from random import Random

from accidents import Fragile
from configured import config, edit, key_table, without
from operated import make_key, tigerchat
from receiver import new_secret
from rehearsal.record import Record
from rehearsal.stage import Stage
from rehearsal.stage.backend import Backend
from rehearsal.stage.proxy import HOST
from rehearsal.steps.nodes import TIMEOUT, reload, stopped, verify_audit_logs
from servers import BINARY, PATIENCE, wait_until


def rotate_keys(stage: Stage, record: Record, random: Random) -> None:
    """The old token key and webhook secret stay valid during the other rotations, for the requests in flight."""
    site = stage.site
    tenant = random.choice(stage.tenants)
    old_issuer = Backend(stage.active_nodes, dict(stage.backend.keys))
    add_token_key(stage, tenant)
    secret = new_secret()
    set_webhook_secrets(site, [stage.receiver.secret, secret])

    for name in (random.choice(stage.active_names), random.choice(stage.standby_names), "operator"):
        rotate_signing_key(site, name)

    stage.receiver.secret = secret
    rotate_encryption_keys(site, random.choice(stage.active_names), random)

    set_webhook_secrets(site, [secret])
    remove_old_token_key(stage, tenant, old_issuer)
    site.heals()
    verify_audit_logs(site)


def rotate_signing_key(site: Fragile, name: str) -> None:
    """docs/operating/cluster-configuration.md"""
    path = site.folder / name / "node.key"
    before = tigerchat("key", "public", path)
    site.ctl("node", "rotate-key", name, TIMEOUT)
    assert tigerchat("key", "public", path) != before, f"{name} has kept its key"


def rotate_encryption_keys(site: Fragile, name: str, random: Random) -> None:
    """docs/operating/encryption.md: the master key, one file's key offline, and the other files' keys online."""
    master = site[name].folder / "master.key"
    with stopped(site, name):
        tigerchat("key", "rotate-master", "--config", config(site, name))
        (former,) = site[name].folder.glob("master.key.*")
        former.unlink()

        offline = random.choice(site.files(name))
        for path in site.files(name):
            flags = [] if path == offline else ["--begin"]
            command = [BINARY, "key", "rotate", path, "--key", master, *flags]
            done = subprocess.run(
                command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE, check=False
            )
            assert done.returncode == 0, done.stderr


def add_token_key(stage: Stage, tenant: str) -> None:
    """docs/operating/tenants.md"""
    path = stage.site.folder / f"operator/{tenant}.next.key"
    make_key(path)
    table = key_table(tenant, "next", path.name) + "server_tokens = true\n"
    edit(stage.site, "operator", lambda text: text + table)
    stage.site.ctl("tenant", "update", tenant, TIMEOUT)

    stage.backend.keys[tenant] = path


def remove_old_token_key(stage: Stage, tenant: str, old_issuer: Backend) -> None:
    """docs/operating/tenants.md. As after a leak, the key's tokens have not expired, so their users must reconnect."""
    old_issuer.call(tenant, "whoami")
    edit(stage.site, "operator", lambda text: without(text, f"tenants.{tenant}.keys.main"))
    stage.site.ctl("tenant", "update", tenant, "--yes", TIMEOUT)

    # An issuer uses the edges in turn.
    for _ in old_issuer.nodes:
        assert "error" in old_issuer.ask(tenant, "whoami"), "an edge accepts the withdrawn key"


def set_webhook_secrets(site: Fragile, secrets: list[str]) -> None:
    """docs/clients/webhooks.md"""
    for node in site.nodes.values():
        (node.folder / "secret").write_text("\n".join(secrets) + "\n")
        reload(node)


def renew_certificates(stage: Stage, record: Record, random: Random) -> None:
    """docs/operating/gateway.md"""
    nodes = stage.nodes().values()
    before = {certificate_in(node.folder / "tls.pem") for node in nodes}
    for cluster in (stage.site, stage.peer):
        tigerchat("renew-certificates", cluster.folder)

    for node in nodes:
        path = node.folder / "tls.pem"
        assert certificate_in(path) not in before, f"{path} was not renewed"
        await_certificate(node.host, node.port, node.tls(), path)

    proxy = stage.proxy
    proxy.renew_certificate()
    await_certificate(HOST, proxy.port, proxy.tls(), proxy.folder / "fullchain.pem")
    stage.site.heals()


def certificate_in(path: Path) -> bytes:
    first = path.read_text().split(ssl.PEM_FOOTER)[0]
    return ssl.PEM_cert_to_DER_cert(first + ssl.PEM_FOOTER)


def await_certificate(host: str, port: int, trust: ssl.SSLContext, path: Path) -> None:
    def is_served() -> bool:
        with trust.wrap_socket(socket.create_connection((host, port), PATIENCE), server_hostname=host) as connection:
            return connection.getpeercert(binary_form=True) == certificate_in(path)

    wait_until(f"new connections get {path}", is_served)
