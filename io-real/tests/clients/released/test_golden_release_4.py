"""The rows that shard release 4 adds, opened and used by the current server. See io-real/tests/golden/README.md."""

from pathlib import Path

import relaying
from make_golden import new_region
from servers import wait_until
from stored import HOUR, WRITTEN, Outside, Stored, unpack
from test_golden import assert_serves, restore


def test_the_store_is_recognized_and_delayed_removals_become_due(tmp_path: Path) -> None:
    recorded = unpack("rows", tmp_path, "0.1.3")
    with Stored(tmp_path / "cluster", WRITTEN + 25 * HOUR) as site, Outside(204) as outside:
        site.settings["attachments.keep_deleted"] = "1d"
        outside.markers = {name: content.encode() for name, content in recorded["markers"].items()}
        outside.serve(site)
        site.start()

        wait_until("the delay has ended", lambda: outside.removed >= set(recorded["delayed"]))
        assert recorded["kept"] not in outside.removed


def test_a_restored_copy_waits_and_passes_on_an_erasure_that_has_expired(tmp_path: Path) -> None:
    recorded = unpack("rows", tmp_path, "0.1.3")
    folder = restore(tmp_path, "--signed-by", recorded["signer"])
    with Stored(folder, WRITTEN + HOUR) as site:
        site.settings.update(relaying.settings("us", "eu", "ap"))
        call = site.start().backend()
        assert_serves(call, recorded)
        assert call.refusal("history", room="world") == "peers_awaited"

        peer = site.enter_context(new_region(tmp_path / "eu", "eu"))
        peer.offset = site.offset
        peer.start().await_newest_release(1)
        stale = peer.backend()
        stale("import", room="world", batch=recorded["batch"])
        assert stale.bodies("world") == ["secret"]
        relaying.carry(call, stale)
        assert stale.bodies("world") == [None, "last"]


def test_weighted_entries_replay_and_the_rows_of_texts_and_authors_are_found(tmp_path: Path) -> None:
    recorded = unpack("texts", tmp_path, "0.1.3")
    with Stored(tmp_path / "cluster", WRITTEN + HOUR) as site:
        call = site.start().backend()
        assert len(call("rooms", "u0", consistency="linearizable")["rooms"]) == recorded["crowds"]
        info = call("room_info", room="titled")
        assert (info["title"], info["meta"]) == (recorded["title"], recorded["meta"])

        # Eve is no member of `visited`, so only her author row leads to that room.
        assert site["a"].metric("unindexed_rooms") == 0
        assert call.bodies("visited") == ["by a visitor"]
        call("user_delete", user="eve", erase=True)
        call.await_deletion("eve")
        assert call.bodies("visited") == [None]
        assert not call("room_info", room="titled").get("title")
