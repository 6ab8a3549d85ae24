"""A cluster whose first nodes have all been replaced."""

from configured import accepts, add_host, edit, wipe, without
from operated import Site
from servers import PATIENCE, wait_until


def test_a_wiped_node_and_edge_return_after_the_first_nodes_have_left(tmp_path):
    with Site(tmp_path / "cluster", ["a", "b", "c", "e", "e2"], flags=["--shards", 1]) as site:
        # File modes do not stop root from writing the copy, but a folder in its place does.
        (site["e2"].folder / "e2.directory").mkdir()
        site.start().ctl("rebalance", "--step-pause", "500ms")
        assert "publish" in site.chat("e").join("old").call("publish", room="old", body=1)
        for name in "dfg":
            add_host(site, name, "node")
        for name in "abc":
            printed = site.ctl("node", "remove", name, "--yes", "--timeout", f"{2 * PATIENCE}s")
            assert printed.count("lists no current node") == printed.count("node e2:") == (name == "c")
            site.stop(name)
        assert "lists no current node" in site.ctl("wait") + site.ctl("status")

        tables = without(site.ctl("config", "show"), "tenants")
        edit(site, "e2", lambda text: without(text, "nodes") + tables)
        edit(site, "e", lambda text: without(text, "nodes.a", "nodes.b", "nodes.c"))
        for count, name in enumerate(("d", "e", "e2"), 2):
            wipe(site, name)
            accepts(site[name], site[name].mint("ada"))
            assert site.chat(name).call("publish", room="old", body=1)["publish"]["seq"] == str(count)
        wait_until("the cluster is healthy", lambda: site.status()["state"] == "healthy")
        assert "lists no current node" not in str(site.status())
