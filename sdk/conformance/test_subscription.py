"""A subscription delivers each entry once and in order, or says why it cannot."""

import json

import pytest

from checks import assert_received, assert_stored, essence
from cluster import Cluster, new_key
from proxy import event_of

ODD_BODIES = ['{ "a" :\t1.0 ,\n"b":[ 1e2 ] }', r'"\u00e9 \/ \ud83d\udc2f é <&>"', '{"2":0,"1":{"body":"}"}}', "null"]


@pytest.mark.parametrize(("start", "first"), [({"since": {"seq": "4"}}, 5), ({"last": 3}, 9)], ids=["since", "last"])
def test_start_and_resume(cluster, proxy, client, room, start, first):
    cluster.publish(room, *range(10))
    cluster.settle()
    client.subscribe(room, **start)
    proxy.disconnect()
    cluster.publish(room, *range(10))
    proxy.heal()
    assert_received(cluster, client, room, first)


def test_resume_before_the_first_event(cluster, proxy, client, room):
    cluster.settle()
    client.send("subscribe", room=room)
    client.expect("live", room=room)
    proxy.disconnect()
    cluster.publish(room, "missed")
    proxy.heal()
    assert_received(cluster, client, room, first=2)


def test_dropped_and_doubled_events(cluster, proxy, client, room):
    faults = {"5": 2, "9": 0, "15": 0, "16": 3}

    def repeat(link, message):
        if (event := event_of(message)) and event["seq"] in faults:
            for _ in range(faults.pop(event["seq"])):
                link.send(message)
            return True

    proxy.on_frame = repeat
    client.subscribe(room)
    cluster.publish(room, *range(20))
    assert_received(cluster, client, room)
    assert not faults


def test_slow_consumer(cluster, client, room, user):
    client.subscribe(room)
    client.send("pause")
    client.call("ping")
    # More than the 4 MiB that an edge keeps for a client.
    cluster.flood(room, (json.dumps([number, "x" * 1500]) for number in range(3000)))
    sent = client.publish(room, ["while paused"])
    client.result(*sent)
    assert len(client.all("event")) <= 2
    client.send("resume")
    assert_received(cluster, client, room)
    assert_stored(cluster, client, room, user, sent)


def test_unsubscribe(cluster, client, room):
    client.subscribe(room)
    client.send("unsubscribe", room=room)
    client.call("ping")
    cluster.publish(room, "unseen")
    client.subscribe(room, since={"seq": "2"})
    cluster.publish(room, "seen")
    client.wait_for_entry(room, 3)
    assert [int(event["seq"]) for event in client.all("event")] == [1, 3]


def test_shared_room(cluster, proxy, client, room):
    cluster.publish(room, *range(5))
    cluster.settle()
    starts = {"now": {}, "all": {"since": {"seq": "0"}}, "last": {"last": 2}, "closed": {}}
    for name, start in starts.items():
        client.send("subscribe", room=room, name=name, **start)
        client.expect("live", name=name)
    client.send("unsubscribe", room=room, name="closed")
    client.call("ping")
    cluster.publish(room, "live")
    client.expect("event", name="now")
    proxy.disconnect()
    cluster.publish(room, "missed")
    proxy.heal()
    for name, first in {"now": 7, "all": 1, "last": 5}.items():
        client.expect("event", name=name, body="missed")
        assert essence(client.all("event", name=name)) == essence(cluster.history(room, first))
    assert client.all("event", name="closed") + client.all("discontinuity") + client.all("ended") == []


@pytest.mark.parametrize("when", ["live", "offline"])
def test_removal(cluster, proxy, client, room, user, when):
    client.subscribe(room)
    if when == "offline":
        proxy.disconnect()
    removal = int(cluster.call("member_remove", room=room, key=new_key(), user=user)["seq"])
    cluster.publish(room, "secret")
    proxy.heal()
    assert int(client.expect("ended", room=room)["code"]) == 13009
    assert client.error(*client.publish(room, ["refused"])) == (13009, "not_member")
    seen = essence(client.all("event"))
    assert len(seen) <= removal and seen == essence(cluster.history(room))[: len(seen)]
    assert not client.all("discontinuity")


def test_refused_subscription(client):
    client.send("subscribe", room="no-such-room")
    assert int(client.expect("ended", room="no-such-room")["code"]) == 13001
    assert not client.all("discontinuity")


def test_retention(cluster, proxy, client, room):
    client.subscribe(room)
    proxy.disconnect()
    cluster.flood(room, map(str, range(100)))
    first = cluster.retain(room, 10)
    assert first > 2
    retained = cluster.history(room, first)
    proxy.heal()
    client.wait_for_entry(room, 101)
    _, gap, *events = (line for line in client.lines if line["type"] in ("event", "discontinuity", "ended"))
    assert (gap["type"], gap["reason"]) == ("discontinuity", "retention")
    assert essence(events) == essence(retained)


def test_room_replaced_while_skipping_expired_entries(cluster, proxy, client, room, user):
    def replace(link, message):
        if message.get("error", {}).get("code") == 14001:
            proxy.heal()
            cluster.call("room_delete", room=room)
            cluster.call("room_create", room=room, key=new_key(), members=[user])
            cluster.settle()

    cluster.flood(room, map(str, range(100)))
    assert cluster.retain(room, 10) > 2
    proxy.on_frame = replace
    client.subscribe(room)
    assert proxy.on_frame is not replace
    assert_received(cluster, client, room)


@pytest.mark.parametrize("how", ["live", "offline", "replaced_by_shorter", "replaced_by_longer"])
def test_deleted_room(cluster, proxy, client, room, user, how):
    cluster.publish(room, *range(4))
    client.subscribe(room)
    client.wait_for_entry(room, 5)
    if how != "live":
        proxy.disconnect()
    old = essence(cluster.history(room))
    cluster.call("room_delete", room=room)
    if how.startswith("replaced"):
        cluster.call("room_create", room=room, key=new_key(), members=[user])
        cluster.publish(room, *range(10 if how == "replaced_by_longer" else 1))
    proxy.heal()
    gap = client.expect("discontinuity", room=room)
    assert gap["reason"] == "deleted"
    assert essence(line for line in client.lines[: client.lines.index(gap)] if line["type"] == "event") == old


def test_restored_cluster(cluster, proxy, client, room, user, tmp_path):
    client.subscribe(room)
    sent = client.publish(room, ["in the backup"])
    client.result(*sent)
    backup = cluster.backup(tmp_path / "backup")
    cluster.publish(room, "lost", "lost")
    client.wait_for_entry(room, 4)
    with Cluster(tmp_path / "restored", edges=()) as restored:
        restored.restore(*backup)
        restored.start()
        # The same numbers in the same epoch, so that only the cluster's id shows the difference.
        restored.publish(room, "other", "other", "other")
        proxy.disconnect()
        sent |= client.publish(room, ["across the restore"])
        proxy.edges[:] = restored.replicas[:2]
        proxy.heal()
        gap = client.expect("discontinuity", room=room)
        assert gap["reason"] == "restored"
        assert sum(line["type"] == "event" for line in client.lines[: client.lines.index(gap)]) == 4
        assert_stored(restored, client, room, user, sent)
        client.send("unsubscribe", room=room)
        client.call("ping")
        with client.changed:
            client.lines.clear()
        client.subscribe(room)
        assert_received(restored, client, room)


@pytest.fixture
def verifier(launch, proxy):
    driver = launch()
    driver.send("connect", edges=proxy.urls, verify=True)
    return driver


def test_intact_chain(cluster, proxy, verifier, room):
    cluster.flood(room, ODD_BODIES)
    cluster.call("erase", room=room, key=new_key(), seq=3)
    cluster.settle()
    verifier.subscribe(room)
    cluster.call("publish", room=room, key=new_key(), parent=2, body="reply")
    proxy.disconnect()
    cluster.call("edit", room=room, key=new_key(), seq=2, body="edited")
    cluster.flood(room, ODD_BODIES)
    proxy.heal()
    assert_received(cluster, verifier, room)


@pytest.mark.parametrize(
    ("member", "seq"), [("author", 1), ("body", 3), ("body", 4)], ids=["first", "later", "resumed"]
)
def test_broken_chain(cluster, proxy, verifier, room, member, seq):
    def forge(link, message):
        if (event := event_of(message)) and int(event["seq"]) == seq:
            event[member] = "forged"
            link.send(message)
            return True

    proxy.on_frame = forge
    cluster.publish(room, "a", "b")
    verifier.send("subscribe", room=room, since={"seq": "0"})
    if seq == 4:
        verifier.wait_for_entry(room, 3)
        proxy.disconnect()
        cluster.publish(room, "c")
        proxy.heal(on_frame=forge)
    assert verifier.expect("ended", room=room)["code"] == "chain"
    assert essence(verifier.all("event")) == essence(cluster.history(room))[: seq - 1]
