"""Two regions in network namespaces, 150 ms apart. The old one keeps running while it is cut off."""

from test_regions import Loss, switch_there_and_back
from two_regions import LongLink, Regions


def test_regions_that_are_far_apart(tmp_path):
    with LongLink(0.150) as link, Regions(tmp_path, link, shards=2) as site:
        site.begin().install_west()
        site.region("add", "west")
        site.ctl("shard", "add")
        site.heals()
        assert [len(shard["mirrors"]) for shard in site.copies()["shards"]] == [3, 3, 3]
        switch_there_and_back(site)
        assert site.ctl("--yes", "erase", "--room", "one", "--seq", 1, "--now").count("gone from its disk") == 6

        loss = Loss(site)
        link.cut(True)
        loss.during()
        link.hide(0, True)
        loss.promote()
        link.hide(0, False)
        link.cut(False)
        loss.rejoin()
        site.region("switch", "main")
        site.heals()
        site.publish_everywhere("three", 3)
        site.expect("one", "two", "three")
