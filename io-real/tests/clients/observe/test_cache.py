"""The block cache of a running node."""

from operated import Site
from servers import wait_until
from transports import Rest


def test_history_is_read_from_the_disk_once(tmp_path):
    with Site(tmp_path / "cluster", names="a", settings={"storage.cache_mib": "8"}) as site:
        node = site.start()["a"]
        rest = Rest(node, node.mint("ada"))
        rest("PUT", "/rooms/room")
        # More entries than the log holds, so the first messages have left the memtables.
        for number in range(400):
            rest("POST", "/rooms/room/messages", {"body": f"message {number}"})
        wait_until("the third checkpoint", lambda: node.metric("replica_checkpoint") >= 384)

        def read_all(next_room):
            rows = site.rows("tail", "room", "--last", 400, "--no-follow")
            # Metrics are periodic snapshots. One that has a later write has the whole read.
            op = int(rest("PUT", f"/rooms/{next_room}")["op"])
            wait_until("new metrics", lambda: node.metric('replica_commit{shard="1"}') >= op)
            return rows

        first = read_all("second")
        misses = node.metric("block_cache_misses_total")
        hits = node.metric("block_cache_hits_total")
        assert len(first) == 400 and misses > 0

        assert read_all("third") == first
        assert node.metric("block_cache_misses_total") == misses
        assert node.metric("block_cache_hits_total") > hits
        assert 0 < node.metric("block_cache_bytes") <= 8 << 20
