"""One of two shards loses its latest entries, and is recovered while the edges stay up."""

from checks import assert_received, assert_stored, copy_of, essence, messages
from cluster import Cluster, new_key, token, wait_until
from proxy import Proxy
from views import Timeline, eventually

PIPELINE = 8
RETRACTED = (14010, "position_retracted")


def test_recovered_shard(launch, user, tmp_path):
    with Cluster(tmp_path / "cluster", edges=("d",), shards=2) as cluster, Proxy(cluster.edges) as proxy:
        cluster.start()
        cluster.ctl("wait")
        shards = {room: cluster.call("room_open", room=room)["shard"] for room in map(str, range(24))}
        other = next(room for room in shards if shards[room] == 1)
        quiet, busy, waiting, filler = [room for room in shards if shards[room] == 2][:4]
        client, (survivor, *lost) = launch(), cluster.replicas
        client.send("connect", edges=proxy.urls, verify=True)
        for room in (other, quiet, busy):
            cluster.publish(room, "kept")
            client.subscribe(room)

        # These commit only with the survivor, whose file proves no more than that all but its last PIPELINE ops
        # are committed. With fewer, the fork could precede the entries above.
        lost[0].kill()
        cluster.publish(filler, *range(PIPELINE))
        cluster.start()
        survivor.kill()
        cluster.publish(busy, "lost", "lost")
        cluster.publish(other, "kept too")
        client.wait_for_entry(busy, 3)
        proxy.on_frame = lambda link, message: "publish" in message
        sent = {room: client.publish(room, ["in doubt"]) for room in (waiting, other)}
        wait_until("they are committed", lambda: all(messages(cluster, room, user) for room in sent))
        for node in lost:
            node.kill()
            for path in (node.folder / "data").glob("shard-2-*"):
                path.unlink()

        refusals = []
        proxy.heal(on_frame=lambda link, message: refusals.append(message.get("error", {}).get("code")))
        for node in cluster.replicas:
            node.start()
        wait_until("the nodes listen", lambda: all(node.is_ready() is not None for node in cluster.replicas))
        cluster.publish(other, "served meanwhile")
        cluster.ctl("recover", "--shard", "2", "--yes")
        cluster.publish(busy, "new", "new", "new")

        # A later run of the application, with a stored position that the room has again.
        later, epoch = launch(), cluster.history(busy)[0]["epoch"]
        client.wait_for_entry(busy, 4)
        assert refusals.count(14008) == 1
        later.send("connect", edges=proxy.urls, cluster=cluster.id)
        later.expect("state", state="connected")
        later.subscribe(busy, since={"seq": "3", "epoch": epoch, "cluster": cluster.id})
        for driver, first in [(client, 1), (later, 2)]:
            (gap,) = driver.all("discontinuity")
            assert (gap["room"], gap["reason"], int(gap["first"])) == (busy, "retracted", 2)
            assert essence(copy_of(driver, busy)) == essence(cluster.history(busy, first))
        for room, bodies in sent.items():
            assert_stored(cluster, client, room, user, bodies)
        for room in (other, quiet):
            assert_received(cluster, client, room)


def recover_from_survivor(cluster):
    for node in cluster.replicas[1:]:
        node.kill()
        for path in (node.folder / "data").glob("replica-*"):
            path.unlink()

    for node in cluster.replicas:
        node.start()
    wait_until("the nodes listen", lambda: all(node.is_ready() is not None for node in cluster.replicas))
    cluster.ctl("recover", "--shard", "1", "--yes")


def queue_for(driver, seq):
    """Queues a reply, a marker and an erasure for a message, and returns the ids of the last two."""
    Timeline(driver, None, "team", thread=seq).send("late reply")
    return [driver.start("read", room="team", seq=seq), driver.change("erase", "team", seq)]


def test_queued_commands_do_not_reach_the_message_that_has_a_lost_number(launch, user, tmp_path):
    with Cluster(tmp_path / "cluster", edges=("d",), shards=1) as cluster, Proxy(cluster.edges) as proxy:

        def device(method, **params):
            return cluster.call(method, bearer=token(user), room="team", **params)

        def start(store):
            driver = launch()
            driver.send("connect", edges=proxy.urls, user=user, outbox=str(tmp_path / store))
            return driver

        cluster.start()
        cluster.ctl("wait")
        cluster.call("room_create", room="team", key=new_key(), members=[user])
        cluster.call("room_open", room="filler")
        cluster.publish("team", "unread")
        kept = device("publish", key=new_key(), body="kept")["seq"]

        # As above, the fork keeps these entries and loses the next.
        cluster.replicas[1].kill()
        cluster.publish("filler", *range(PIPELINE))
        cluster.start()
        cluster.replicas[0].kill()
        reused = device("publish", key=new_key(), body="lost")["seq"]

        # One client has lost its connection, one shows a stored copy, and one has only the application's number.
        shown = [(body, "sent") for body in ("unread", "kept", "lost")]
        offline = start("offline")
        earlier = start("restarted")
        for driver in (offline, earlier):
            assert len(Timeline(driver, None, "team").loaded()["messages"]) == len(shown)
        earlier.close()
        offline.take_offline(proxy)
        fresh = start("fresh")
        refused = {driver: queue_for(driver, reused) for driver in (offline, fresh)}

        proxy.heal(on_command=lambda link, message: bool(message.keys() & {"publish", "read", "erase"}))
        fresh.expect("state", state="connected")
        fresh.take_offline(proxy)
        restarted = start("restarted")
        Timeline(restarted, None, "team").expect(*shown)
        refused[restarted] = queue_for(restarted, reused)

        recover_from_survivor(cluster)
        assert device("publish", key=new_key(), body="new")["seq"] == reused
        # Without an unread message, the marker would follow the user's own reply.
        cluster.publish("team", "unread")
        accepted = [restarted.start("read", room="team", seq=kept), restarted.change("edit", "team", kept, body="edit")]
        Timeline(offline, None, "team", thread=kept).send("reply")
        proxy.heal()

        for driver, commands in refused.items():
            assert [driver.error(number) for number in commands] == [RETRACTED] * 2
        for number in accepted:
            restarted.result(number)

        def check():
            for driver in refused:
                assert ("late reply", RETRACTED[0]) in [(it.get("body"), int(it["code"])) for it in driver.failed()]
            bodies = [entry["body"] for entry in cluster.history("team", int(reused))]
            assert sorted(bodies) == ["edit", "new", "reply", "unread"]

        eventually(check)
        assert device("room_info", consistency="linearizable")["read"] == kept
