"""The manual's setup for clusters with a directory."""

from relays import Region, Relay, command
from test_relay_commands import carries

from servers import wait_until


def test_rooms_travel_between_clusters_with_different_numbers_of_shards(tmp_path):
    with (
        Region(tmp_path / "eu", "eu", ["us"], flags=["--shards", 3]).start() as eu,
        Region(tmp_path / "us", "us", ["eu"], flags=["--shards", 2]).start() as us,
    ):
        urls = [f"--url={it.name}={it['a'].socket_url()}" for it in (eu, us)]
        table = command("init", tmp_path / "relay", "--region=eu", "--both-directions", *urls)
        for region in (eu, us):
            with (region.folder / "operator/tigerchat.toml").open("a") as file:
                file.write(table)
            region.ctl("tenant", "update", "default")
        with Relay(tmp_path / "relay/relay.toml"):
            for room in eu.rooms_by_shard().values():
                carries(eu, us, room)
            carries(us, eu, "back")
            us.ok("room_delete", room="back")
            wait_until("the deletion has arrived", lambda: "error" in eu.call("a", "room_info", eu.token, room="back"))
