"""Two regions in network namespaces, 150 ms apart. The old one keeps running while it is cut off."""

from sdk_load import SdkClient, build_drivers
from test_regions import Loss, switch_there_and_back
from two_regions import LongLink, Regions


def test_regions_that_are_far_apart(tmp_path):
    drivers, settings = build_drivers(tmp_path), {"edge.ping_interval": "1s"}
    with LongLink(0.150) as link, Regions(tmp_path / "cluster", link, settings, shards=2) as site:
        site.begin().install_west()
        site.region("add", "west")
        clients = [SdkClient(site, command, f"sdk{at}") for at, command in enumerate(drivers)]
        site.ctl("shard", "add")
        site.ctl("tenant", "split", "default", "--shard", 1, "--all")
        site.ctl("tenant", "split", "default", "--shard", 2)
        site.heals()
        assert [len(shard["mirrors"]) for shard in site.copies()["shards"]] == [3] * 5
        switch_there_and_back(site)
        assert site.ctl("--yes", "erase", "--room", "one", "--seq", 1, "--now").count("gone from its disk") == 6

        loss = Loss(site)
        link.cut(True)
        loss.during()
        for client in clients:
            client.advances()
        link.hide(0, True)
        loss.promote()
        link.hide(0, False)
        link.cut(False)
        loss.rejoin()
        site.region("switch", "main")
        for client in clients:
            client.finish(loss.lost)
        site.heals()
        site.publish_everywhere("three", 3)
        site.expect("one", "two", "three")


def test_shards_of_one_replica_split_and_switch(tmp_path):
    with Regions(tmp_path, names="a", shards=2) as site:
        site.start().install_west()
        site.call("a", "room_open", room="one")
        site.region("add", "west")
        steps = [
            ("tenant", "split", "default", "--room", "one"),
            ("region", "switch", "west"),
            ("region", "switch", "main"),
        ]
        for seq, step in enumerate(steps, 1):
            site.ctl(*step)
            assert site.call("a", "publish", room="one", body=seq, idempotency_key=str(seq))["publish"]["seq"] == str(
                seq
            )
