"""A drain and a restart (docs/operating/tigerctl.md), and what other steps need of single nodes."""

import contextlib
from collections.abc import Iterator
from random import Random

from operated import Site
from rehearsal.record import Record
from rehearsal.stage import Stage
from servers import Node

# Below the time after which `Site.ctl` gives up, so that the command can name what it has waited for.
TIMEOUT = "--timeout=100s"


def drain(stage: Stage, record: Record, random: Random) -> None:
    site = stage.site
    for name in random.sample(stage.active_names, len(stage.active_names)):
        site.ctl("drain", name)
        assert site[name].admin("/readyz") is None, f"the drained node {name} is ready"
        restart(site, name)

    site.heals()


@contextlib.contextmanager
def stopped(site: Site, name: str) -> Iterator[None]:
    """Stops a node with SIGTERM. Afterwards it starts the node, and waits until the node has caught up."""
    site.stop(name)
    try:
        code = site[name].process.returncode
        assert code == 0, f"node {name} has exited with {code}"
        yield
    finally:
        site.spawn(name)
    site.ctl("wait", name, TIMEOUT)


def restart(site: Site, name: str) -> None:
    with stopped(site, name):
        pass


def reload(node: Node) -> None:
    logged = node.reload()
    assert "configuration reloaded" in logged, logged


def verify_audit_logs(site: Site) -> None:
    printed = site.ctl("audit", "verify")
    assert printed.startswith("intact"), printed
