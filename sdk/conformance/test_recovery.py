"""One of two shards loses its latest entries, and is recovered while the edges stay up."""

from checks import assert_received, assert_stored, copy_of, essence, messages
from cluster import Cluster, wait_until
from proxy import Proxy

PIPELINE = 8


def test_recovered_shard(launch, user, tmp_path):
    with (
        Cluster(tmp_path / "cluster", edges=("d",), shards=2) as cluster,
        Proxy(cluster.edges) as proxy,
        Proxy(cluster.edges) as tunnel,
    ):
        cluster.start()
        cluster.ctl("wait")
        shards = {room: cluster.call("room_open", room=room)["shard"] for room in map(str, range(24))}
        other = next(room for room in shards if shards[room] == 1)
        quiet, busy, waiting, filler, changed = [room for room in shards if shards[room] == 2][:5]
        client, (survivor, *lost) = launch(), cluster.replicas
        client.send("connect", edges=proxy.urls, verify=True)
        for room in (other, quiet, busy):
            cluster.publish(room, "kept")
            client.subscribe(room)
        editor = launch()
        editor.send("connect", edges=tunnel.urls)
        kept = editor.do("publish", room=changed, body="kept")["seq"]

        # These commit only with the survivor, whose file proves no more than that all but its last PIPELINE ops
        # are committed. With fewer, the fork could precede the entries above.
        lost[0].kill()
        cluster.publish(filler, *range(PIPELINE))
        cluster.start()
        survivor.kill()
        cluster.publish(busy, "lost", "lost")
        cluster.publish(other, "kept too")
        client.wait_for_entry(busy, 3)
        reused = editor.do("publish", room=changed, body="lost")["seq"]
        editor.take_offline(tunnel)
        late_erasure = editor.change("erase", changed, reused)
        late_edit = editor.change("edit", changed, kept, body="edited")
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

        # The queued erasure must not reach the user's message that has taken the lost one's place.
        assert int(client.do("publish", room=changed, body="new")["seq"]) == int(reused)
        tunnel.heal()
        assert editor.error(late_erasure) == (14010, "position_retracted")
        editor.result(late_edit)
        assert [entry.get("body") for entry in cluster.history(changed)] == ["kept", "new", "edited"]
