"""The verdict on health, as `status`, `wait`, the probes and `/health` give it."""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess

import pytest

from operated import Site
from servers import PATIENCE, wait_until

ONE_AND_MANY = pytest.mark.parametrize("flags", [(), ("--shards", 2)], ids=["one shard", "many shards"])


def health(node):
    return json.loads(node.admin("/health"))


def summary_becomes(site, pattern):
    """Waits until `status` matches, and until every running node has the same verdict."""
    wait_until(f"status matches {pattern}", lambda: re.match(pattern, site.status()["summary"]))
    for node in (node for node in site.nodes.values() if node.process.poll() is None):
        wait_until(f"{node.folder.name} agrees", lambda it=node: re.match(pattern, health(it)["summary"]))


def publish(site, name, room, body):
    chat = site.chat(name)
    for method, more in [("room_open", {}), ("publish", {"body": body, "idempotency_key": f"{room} {body}"})]:
        wait_until(
            f"{method} succeeds", lambda method=method, more=more: method in chat.call(method, room=room, **more)
        )
    chat.socket.close()


def mount(site, folder, size):
    folder.mkdir(parents=True, exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", folder], check=True)
    site.callback(subprocess.run, ["umount", "--lazy", folder], check=True)


def resize(folder, free):
    subprocess.run(["mount", "-o", f"remount,size={shutil.disk_usage(folder).used + free}", folder], check=True)


@ONE_AND_MANY
@pytest.mark.slow
def test_disks_can_be_replaced_in_turn_as_soon_as_the_probe_or_wait_allows(tmp_path, flags):
    with Site(tmp_path, flags=flags) as site:
        site.start()
        rooms = list(site.rooms_by_shard().values()) if flags else ["general"]
        if flags:
            site.ctl("rebalance", "--step-pause", "500ms")
        for room in rooms:
            publish(site, "a", room, "before")
        for name in "abc":
            site.stop(name, signal.SIGKILL)
            shutil.rmtree(site[name].folder / "data")
            if not flags:
                site.ctl("replace", name, "--yes", "--no-wait")
            site.spawn(name)
            if name == "b":
                site.ctl("wait", name, "--timeout", f"{PATIENCE}s")
            else:
                site[name].wait()
        site.stop("a", signal.SIGKILL)
        for room in rooms:
            publish(site, "c", room, "after")
            assert site.history(room) == [(1, "before"), (2, "after")]


@ONE_AND_MANY
def test_nodes_stay_ready_while_a_quorum_remains_and_all_become_ready_after_a_restart(tmp_path, flags):
    with Site(tmp_path, "abce", flags=flags) as site:
        first = site.start().serving_status()["primary"]
        second, third = sorted(set("abc") - {first})
        site.stop(first, signal.SIGKILL)

        def has_failed_over():
            assert site[second].admin("/readyz") and site[third].admin("/readyz")
            return health(site[second])["summary"].startswith(f"degraded: node {first} is down")

        wait_until("the others have taken over", has_failed_over)
        summary_becomes(site, f"degraded: node {first} is down")

        site.stop(second, signal.SIGKILL)
        summary_becomes(site, "unavailable: (no replica leads|shard 1 has no leader)")
        printed = site.ctl("status", code=1)
        assert "`tigerctl recover`" in printed and "node remove" not in printed
        assert 'tigerchat_cluster_state{state="unavailable"} 1' in site["e"].admin("/metrics")
        wait_until("the survivor is not ready", lambda: site[third].admin("/readyz") is None)

        for name in (third, "e"):
            site.stop(name, signal.SIGKILL)
        for name in site.nodes:
            site.spawn(name)
        for node in site.nodes.values():
            node.wait()
        summary_becomes(site, "healthy")


@ONE_AND_MANY
def test_full_disks_are_named_and_retention_set_fails_with_the_cause(tmp_path, flags):
    with Site(tmp_path, flags=flags, settings={"storage.io": "buffered"}) as site:
        disks = {name: node.folder / "data" for name, node in site.nodes.items()}
        for disk in disks.values():
            mount(site, disk, "2g")
        site.start()

        def write_until(what, is_done):
            chat = site.chat("a").join("general")

            def step():
                command = {"id": 99, "publish": {"room": "general", "body": os.urandom(7000).hex()}}
                chat.socket.send(json.dumps(command))
                with contextlib.suppress(TimeoutError):
                    while "push" in (reply := json.loads(chat.socket.recv(0.5))):
                        pass
                    return is_done(reply)

            wait_until(what, lambda: any(step() for _ in range(20)))

        resize(disks["c"], 0)
        write_until("c notices", lambda _: site["c"].admin("/readyz") is None and site["c"].metric("replica_disk_full"))
        summary_becomes(site, "degraded: the disk of node c is full: .*enlarge the volume")
        for name in "ab":
            resize(disks[name], 0)
        write_until("writes are refused", lambda reply: reply.get("error", {}).get("code") == 11009)
        # Writes stop at the second failure, so the third node may never need more space.
        summary_becomes(site, r"unavailable: shard \d cannot write, because the disk is full on (a|b|a, b) and c")
        refusal = site.ctl("retention", "set", "--room", "general", "--messages", 10, "--yes", code=1)
        assert "11009" in refusal and "disks are full" in refusal

        for disk in disks.values():
            resize(disk, 2**30)
        publish(site, "b", "general", "there is space")
        summary_becomes(site, "healthy")


def test_a_tenant_without_shards_and_a_file_that_cannot_be_opened_are_reported(tmp_path):
    with Site(tmp_path, flags=("--shards", 2)) as site:
        site.start().edit_all(lambda text: text + "\n[tenants.acme]\nid = 7\n")
        summary_becomes(site, "degraded: tenant acme is configured, but has no shards")
        site.ctl(*re.search("`tigerctl (.*?)`", site.ctl("status", code=1))[1].split())
        site.ctl("wait")

        site.stop("b")
        file = next(site["b"].folder.glob("data/shard-2-*"))
        file.write_text("not a data file")
        site.spawn("b")
        summary_becomes(site, f"degraded: node b is not ready, because the replica of shard 2 has failed .*{file.name}")
        assert site["b"].admin("/readyz") is None and file.name in site.ctl("wait", "b", "--timeout", "0s", code=1)


def test_removing_a_node_cancels_the_moves_that_its_disk_cannot_take(tmp_path):
    with Site(tmp_path, flags=("--shards", 2)) as site:

        def placement():
            return [[(it["replica"], it["node"]) for it in shard["replicas"]] for shard in site.shards()["shards"]]

        site.start().ctl("rebalance", "--pause", "--step-pause", "500ms")
        before = placement()
        site.add_node("d")
        site.stop("d")
        mount(site, data := site["d"].folder / "data", "1m")
        # The balancer avoids a small disk, but cannot foresee that a file's name is taken.
        for name in ("replica-3", "shard-0-replica-3", "shard-2-replica-3"):
            (data / f"{name}.tigerchat").mkdir()
        site.spawn("d")
        site.ctl("wait")
        site.ctl("rebalance", "--resume", "--wait")
        assert placement() == before
        resize(data, 16 << 30)
        summary_becomes(site, "degraded: node d is not ready, because .* has failed .*replica-3")
        plan = site.rows("rebalance")[0]
        assert re.search("node d.*replica-3", " ".join(plan["waits"])), plan
        assert all(site[name].admin("/readyz") for name in "abc")

        site.ctl("node", "remove", "d", "--yes", "--timeout", f"{PATIENCE}s")
        assert placement() == before
        site.ctl("wait")
