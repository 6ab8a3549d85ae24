"""The generator of io-real/tests/golden/0.1.3, whose README has the command. It never overwrites a file."""

from pathlib import Path
from urllib.parse import urlsplit

import features
import relaying
from features import Backend
from make_golden import checkpoint, keep, new_region, stored_rows
from operated import tigerchat
from servers import wait_until
from stored import Outside
from stores import describe

NEW_ROW_TAGS = {40, 41, 42, 43}


def attach(call: Backend, user: str, room: str) -> str:
    """Makes a room with one file, and returns the name of its object."""
    call("room_create", room=room, members=[user])
    grant = call("upload", user, room=room, **describe(b"file"))
    call("publish", user, room=room, body="file", attachments=[grant["attachment"]])
    return urlsplit(grant["url"]).path


def test_rows(tmp_path: Path) -> None:
    assert "0.1.3" in tigerchat("version")
    out = tmp_path / "out"
    with new_region(out / "cluster", "us") as site, Outside(204) as outside:
        config = site["a"].folder / "tigerchat.toml"
        plain = config.read_text()
        site.settings["attachments.keep_deleted"] = "1d"
        outside.serve(site)
        call = site.start().backend()
        site.await_newest_release(1)
        features.add(call)
        features.remove(call)

        recorded = {"delayed": [attach(call, "ada", "deleted"), attach(call, "ada", "expired")]}
        call("room_delete", room="deleted")
        call("publish", "ada", room="expired", body="newer")
        site.ctl("retention", "set", "--yes", "--room", "expired", "--messages", 1)

        # An erased user keeps a file in an immutable room.
        recorded["kept"] = attach(call, "owner", "fixed")
        erased = attach(call, "owner", "erased")
        call("room_update", room="fixed", immutable=True)
        call("user_delete", user="owner", erase=True)
        call.await_deletion("owner")
        wait_until("the sweep has run", lambda: erased in outside.removed)

        # Only a record is left of this erasure. `batch` has the message from before it.
        with new_region(tmp_path / "eu", "eu").start() as peer:
            call("room_create", room="world", regions=["us", "eu"], members=["ada"])
            secret = call("publish", "ada", room="world", body="secret")["seq"]
            probe = call("export", room="world", to="eu")["batch"]
            position = peer.backend()("import", room="world", batch=probe)["position"]
            recorded["batch"] = call("export", room="world", to="eu", after=position)["batch"]

            call("erase", room="world", seq=secret)
            last = call("publish", "ada", room="world", body="last")["seq"]
            relaying.carry(call, peer.backend())
            site.ctl("retention", "set", "--yes", "--room", "world", "--messages", 1)
            assert call("history", room="world")["first"] == last

        checkpoint(call)
        recorded["answers"] = features.answers(call)
        recorded["markers"] = {name: content.decode() for name, content in outside.markers.items()}
        site.stop("a")
        config.write_text(plain)

    (file,) = site.files("a")
    key = site["a"].folder / "node.key"
    recorded["signer"] = tigerchat("key", "public", key).strip()
    tigerchat("backup", "--file", file, "--out", out / "backup", "--sign-key", key)

    assert {row[0] for row, value in stored_rows(out / "backup") if value} >= NEW_ROW_TAGS
    keep("rows", out, recorded, "0.1.3")
