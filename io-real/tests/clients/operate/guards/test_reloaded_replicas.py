"""A reload gives an edge without a directory the replicas of its file."""

from configured import add_host, config, edit, without
from operated import Site, tigerchat
from servers import wait_until


def test_a_reload_connects_an_edge_that_has_missed_the_replacement_of_all_replicas(tmp_path):
    with Site(tmp_path / "cluster", "ae") as site:
        site.spawn("a")
        site["a"].wait()
        for name in "bc":
            add_host(site, name, "node", adds=False)
            wait_until("the node has started", lambda it=site[name]: "started" in it.log.read_text())

        tables = "\n[nodes.b]" + config(site, "operator").read_text().split("[nodes.b]")[1]
        for name in "ab":
            edit(site, name, lambda text: without(text, "nodes.b") + tables)
            site[name].reload()
        for command, replica in (("standby", 1), ("standby", 2), ("promote", 1), ("promote", 2), ("remove", 0)):
            tigerchat(command, "--config", config(site, "operator"), "--replica", replica)
        site.stop("a")

        site.spawn("e")
        wait_until("the edge has started", lambda: "started" in site["e"].log.read_text())
        edit(site, "e", lambda text: without(text, "nodes.a") + tables)
        assert "configuration reloaded" in site["e"].reload()

        site["e"].wait()
        chat = site.chat("e").join("room")
        with chat.socket:
            assert "publish" in chat.call("publish", room="room", body="hello")
