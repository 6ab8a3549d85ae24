"""A copy of a global room in an export and in a backup."""

from operated import Site, tigerchat
from relaying import caller, carry, merged, settings
from servers import Node
from test_backups import config, restored_site


def test_a_restored_copy_verifies_and_gets_its_lost_entries_back(tmp_path):
    backup, export = tmp_path / "backup", tmp_path / "world.jsonl"
    with Node(tmp_path / "us", settings("us", "eu")) as peer:
        with Site(tmp_path / "old", "a", settings("eu", "us")) as old:
            eu, us = caller(old.start()["a"]), caller(peer)
            eu("room_create", room="world", regions=["eu", "us"])
            eu("publish", room="world", body="secret")
            carry(eu, us)
            us("publish", room="world", body="reply", parent=2)
            us("edit", room="world", seq=2, body="another secret")
            eu("erase", room="world", seq=2)
            carry(us, eu)
            old.ctl("backup", "--to", backup)
            eu("publish", room="world", body="lost")
            carry(eu, us)
            assert '"reply' in old.ctl("tail", "world", "--no-follow", "--json")
        with restored_site(tmp_path / "new", backup, old, names="a") as new:
            new.settings.update(settings("eu", "us"))
            eu = caller(new.start()["a"])
            eu("publish", room="world", body="new")
            assert (carry(us, eu), carry(eu, us)) == (1, 1)
            assert merged(eu) == merged(us)
            assert [body for _, body in merged(eu)] == [None, "reply", "lost", "new"]
            chain = eu("history", room="world")["chain"]
            new.stop("a")
    tigerchat("export", *config(new, "a"), "--room", "world", "--out", export)
    assert chain in tigerchat("verify", export) and "secret" not in export.read_text()
    [file] = (new["a"].folder / "data").glob("*.tigerchat")
    tigerchat("verify", file, "--key", new["a"].folder / "master.key")
