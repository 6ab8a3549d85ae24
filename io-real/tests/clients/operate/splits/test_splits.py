"""`tigerctl tenant split`, by docs/operating/splits.md."""

import subprocess

import pytest

from accidents import Fragile
from operated import Load
from receiver import Receiver
from servers import PATIENCE
from test_audit_copies import check_receipt, save_receipt
from test_backups import restored_site

# The first two are in the lower half of the buckets.
ROOMS = ["one", "two", "three", "lobby2"]


def split(site, *flags, tenant="default", **options):
    return site.ctl("tenant", "split", tenant, *flags, "--timeout", f"{PATIENCE}s", **options)


def shards_with(site, text):
    """The shards that have a file with this text."""
    files = [path for name in site.nodes for path in site.files(name)]
    found = subprocess.run(["grep", "-lF", text, *files], capture_output=True, text=True, check=False).stdout.split()
    return {int(path.rsplit("-", 3)[1]) if "/shard-" in path else 1 for path in found}


class Backend:
    def __init__(self, site, *flags):
        self.site, self.token = site, site["b"].mint("backend", "--server", *flags)

    def __call__(self, method, **parameters):
        reply = self.site.call("b", method, self.token, **parameters)
        assert method in reply, reply
        return reply[method]

    def changes(self, after):
        page = self("changes", after=after)
        return page["items"] + (self.changes(page["cursor"]) if page["more"] or page.get("partial") else [])


@pytest.mark.slow
def test_rooms_move_while_they_are_in_use(tmp_path):
    with Receiver() as receiver, Fragile(tmp_path / "old", settings={"storage.encrypt": "false"}) as site:
        for node in site.nodes.values():
            receiver.register(node)
        backend = Backend(site.start())
        assert "no shard 4" in split(site, "--shard", 4, code=1)
        save_receipt(site)
        signed = check_receipt(site)
        backend("user_set", user="bob", name="the name of bob")
        backend("room_create", room="team", members=["ada", "bob"])
        first = backend("publish", room="team", body="text of the team", idempotency_key="first")
        site.call("a", "read", room="team")
        site.call("a", "block", user="eve")
        revoked = site["a"].mint("eve")
        backend("revoke", user="eve")
        load, ada = Load(site, ROOMS), site.chat("c").join("team")
        load.advances()
        page = backend("changes", limit=6)

        assert "2048-4095 have moved from shard 1 to shard 2" in split(site, "--shard", 1)
        assert (shards_with(site, "text of the team"), shards_with(site, "the name of bob")) == ({2}, {1})
        assert "to shard 3" in split(site, "--shard", 1, "--all", "--dedicated")
        assert "nothing to do" in split(site, "--shard", 1, "--all")
        assert shards_with(site, "the name of bob") == {3}
        load.finish()
        assert [reader.connects for _, reader in load.pairs] == [1] * len(ROOMS)

        again = backend("publish", room="team", body="text of the team", idempotency_key="first")
        assert again == first | {"duplicate": True, "shard": 2}
        last = backend("publish", room="team", body="later")
        assert ada.push("event")["chain"] == last["chain"]
        assert ada.call("presence", room="team")["presence"]["users"] == ["ada"]
        assert [(it["room"], int(it["unread"])) for it in ada.call("rooms")["rooms"]["rooms"]] == [("team", 1)]
        assert ada.call("blocks")["blocks"]["users"] == ["eve"]
        ada.socket.close()
        # A client of 0.1.0 has one floor for all shards.
        assert backend("history", room="one", floor=10**9)["shard"] == 3
        assert site.call("c", "connect", revoked)["error"]["name"] == "token_revoked"
        assert check_receipt(site) == signed
        items = page["items"] + backend.changes(page["cursor"])
        for writer, _ in load.pairs:
            assert [int(it["event"]["seq"]) for it in items if it["room"] == writer.room] == writer.seqs
            assert [int(it["event"]["seq"]) for it in receiver.wait_for(writer.room, len(writer.seqs))] == writer.seqs
        histories = {room: site.history(room) for room in ROOMS}
        site.ctl("backup", "--to", tmp_path / "backup")

    with restored_site(tmp_path / "new", tmp_path / "backup", site) as new:
        new.start()
        assert {room: new.history(room) for room in ROOMS} == histories
