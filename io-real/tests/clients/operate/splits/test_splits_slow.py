"""Splits that are cancelled or interrupted, and a tenant that leaves a shared shard."""

import signal

from test_splits import ROOMS, Backend, shards_with, split

from accidents import Fragile
from operated import Load
from servers import PATIENCE, wait_until


def begin(site, *flags):
    assert "step 1 of 3" in site.ctl("tenant", "split", "default", *flags, "--timeout", "0s", code=1)


def test_a_split_is_cancelled_and_the_next_survives_a_crash_of_all_nodes(tmp_path):
    with Fragile(tmp_path, shards=2) as site:
        load = Load(site.begin(), ROOMS)
        begin(site, "--room", "one")
        site.stop("c", signal.SIGKILL)
        assert "17036" in split(site, "--shard", 2, code=1)
        assert "is cancelled" in split(site, "--cancel")
        site.resume("c")
        site.heals()
        wait_until("the copies are deleted", lambda: not any(site.files(name, "shard-3-*") for name in "abc"))

        begin(site, "--room", "one")
        site.kill("abc")
        site.resume("abc")
        assert "to shard 4" in split(site, "--room", "one")
        assert "nothing to do" in split(site, "--room", "one")
        load.finish()
        site.expect("one", "two")
        assert site.ctl("--yes", "erase", "--room", "one", "--seq", 1, "--now").count("gone from its disk") == 3


def test_tenants_take_only_their_own_data_along(tmp_path):
    with Fragile(tmp_path, shards=2, settings={"storage.encrypt": "false"}) as site:
        site.start().ctl("tenant", "create", "acme")
        backends = {name: Backend(site, "--tenant", name) for name in ("default", "acme")}
        for name, backend in backends.items():
            backend("user_set", user="bob", name=f"secret of {name}")
            for room in ROOMS:
                backend("room_create", room=room, title=f"secret of {name}", members=["bob"])
                backend("publish", room=room, body=f"secret of {name}", **{"as": "bob"})
        assert "still share shard 2" in split(site, "--shard", 1, "--all", "--dedicated", tenant="acme", code=1)
        split(site, "--shard", 1, "--all", tenant="acme")
        split(site, "--shard", 2, "--all", "--dedicated", tenant="acme")
        assert [shards_with(site, f"secret of {name}") for name in backends] == [{1, 2}, {3, 4}]

        acme = backends["acme"]
        acme("user_delete", user="bob", erase=True)
        wait_until("the user is deleted", lambda: acme("user_deletion", user="bob")["state"] == "done")
        assert int(acme("user_deletion", user="bob")["erased"]) == len(ROOMS)


def test_a_tenant_is_served_on_256_shards(tmp_path):
    with Fragile(tmp_path, shards=2, names="b", settings={"storage.memory_mib": "40000"}) as site:
        site.start().ctl("shard", "add", "--count", 253)
        site.ctl("wait", "--timeout", f"{PATIENCE}s")
        site.ctl("tenant", "create", "acme", "--shards", 255)
        acme = Backend(site, "--tenant", "acme")
        cursor = acme("changes", after="now")["cursor"]
        assert "to shard 256" in split(site, "--shard", 7, tenant="acme")
        assert "at most 256 shards" in split(site, "--shard", 8, tenant="acme", code=1)

        rooms = site.rooms_by_shard("acme")
        assert len(rooms) == 256
        for shard, room in rooms.items():
            acme("room_create", room=room, members=["bob"])
            assert acme("publish", room=room, body=shard)["shard"] == shard
        events = [it for it in acme.changes(cursor) if it["event"]["kind"] == 1]
        assert sorted((it["event"]["body"], it["room"]) for it in events) == sorted(rooms.items())

        bob, listed, page = site["b"].mint("bob", "--tenant", "acme"), [], {"more": True}
        while page["more"]:
            page = site.call("b", "rooms", bob, **({"before": page["before"]} if listed else {}))["rooms"]
            listed += [it["room"] for it in page["rooms"]]
        assert sorted(listed) == sorted(rooms.values())
