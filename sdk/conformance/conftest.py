import contextlib
import os
import secrets
import subprocess

import pytest

pytest.register_assert_rewrite("checks", "cluster", "driver", "views")

from cluster import ROOT, Cluster, new_key, token, wait_until
from driver import Driver
from proxy import Proxy

SDKS = [pytest.param(name, marks=pytest.mark.xdist_group(name)) for name in ("js", "go", "rust")]


@pytest.fixture(scope="session", params=SDKS)
def driver_command(request, tmp_path_factory):
    if request.param == "js":
        return ["node", ROOT / "sdk/js/test/conformance-driver.js"]
    if request.param == "rust":
        return [os.environ.get("TIGERCHAT_RUST_DRIVER", ROOT / "target/debug/examples/conformance")]
    program = tmp_path_factory.mktemp("driver") / "driver"
    subprocess.run(["go", "build", "-race", "-o", program, "./internal/driver"], cwd=ROOT / "sdk/go", check=True)
    return ["env", "GORACE=halt_on_error=1 atexit_sleep_ms=0", program]


@pytest.fixture(scope="session")
def shared_cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("shared") / "cluster") as cluster:
        cluster.start()
        # A new shard can be ready before its last upgrade, and a connection keeps the features of its login.
        wait_until("the shard is upgraded", lambda: all("attention" in node.features() for node in cluster.nodes))
        yield cluster


@pytest.fixture
def cluster(shared_cluster):
    """One cluster for each worker. Nodes that an earlier scenario has stopped run again."""
    shared_cluster.start()
    return shared_cluster


@pytest.fixture
def proxy(cluster):
    with Proxy(cluster.edges) as proxy:
        yield proxy


@pytest.fixture
def user():
    return f"ada-{secrets.token_hex(4)}"


@pytest.fixture
def device(cluster, user):
    """Calls a method as the user, without an SDK."""
    return lambda method, **params: cluster.call(method, bearer=token(user), **params)


@pytest.fixture
def room(cluster, user):
    """A private room of the user. Its creation is entry 1."""
    name = f"room-{secrets.token_hex(4)}"
    cluster.call("room_create", room=name, key=new_key(), members=[user])
    return name


@pytest.fixture
def launch(driver_command, user):
    with contextlib.ExitStack() as stack:
        yield lambda: stack.enter_context(Driver(driver_command, user))


@pytest.fixture
def client(launch, proxy):
    """A driver that is connected through the proxy."""
    driver = launch()
    driver.send("connect", edges=proxy.urls)
    driver.expect("state", state="connected")
    return driver


@pytest.fixture
def bob(cluster, room):
    """Publishes as another member."""
    cluster.call("member_set", room=room, key=new_key(), user="bob")
    return lambda body, **more: cluster.call(
        "publish", bearer=token("bob"), room=room, key=new_key(), body=body, **more
    )


@pytest.fixture
def start_app(launch, proxy, user, tmp_path):
    """Starts a driver that names its user. All of a test's drivers have the same store."""

    def start(user=user, names_user=True, token_user=None):
        driver = launch()
        driver.tokens = lambda: token(token_user or user)
        driver.send(
            "connect", edges=proxy.urls, outbox=str(tmp_path / "store"), **({"user": user} if names_user else {})
        )
        return driver

    return start


@pytest.fixture
def set_role(cluster, room, user):
    def change(role):
        cluster.call("member_set", room=room, key=new_key(), user=user, role=role)
        cluster.settle()

    return change
