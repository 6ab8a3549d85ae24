"""What 0.1.2 has stored, opened and used by the current programs. See io-real/tests/golden/README.md."""

import json
import shutil
import subprocess
from pathlib import Path
from urllib.parse import urlsplit

import pytest

import features
import relaying
from features import Backend, Json, assert_kept
from operated import tigerchat
from searches import Service
from servers import BINARY, PATIENCE, Dev, wait_until
from stored import HOUR, WRITTEN, Outside, Stored, unpack
from stores import transfer


def restore(folder: Path, *flags: str) -> Path:
    """Makes a new cluster from an archive's backup, and returns its folder."""
    old = folder / "cluster/operator"
    new = folder / "restored"
    tigerchat("init", new, "--node=a=127.0.0.1:7000", "--restore", folder / "backup", "--old-operator", old, *flags)
    return new


def assert_serves(call: Backend, recorded: Json) -> None:
    assert_kept(recorded["answers"], features.answers(call))
    features.assert_rules_hold(call)


def assert_attachments_continue(call: Backend, outside: Outside, attachments: Json) -> None:
    kept = attachments["kept"]
    url = call("download", "ada", room="files", attachment=kept["id"])["url"]
    assert urlsplit(url).path == kept["object"]
    call("publish", "ada", room="files", body="used", attachments=[attachments["unused"]["id"]])
    wait_until("the erased object is removed", lambda: attachments["erased"]["object"] in outside.removed)
    assert kept["object"] not in outside.removed


@pytest.mark.parametrize("source", ["data file", "backup"])
def test_every_kind_of_row_keeps_its_effect(tmp_path: Path, source: str) -> None:
    recorded = unpack("rows", tmp_path)
    folder = restore(tmp_path, "--signed-by", recorded["signer"]) if source == "backup" else tmp_path / "cluster"
    with Stored(folder, WRITTEN + HOUR) as site, Outside(204) as outside:
        site.settings.update(relaying.settings("us", "eu", "ap"))
        outside.serve(site)
        call = site.start().backend()
        site.await_newest_release(1)

        assert_serves(call, recorded)
        assert call("publish", "ada", **features.KEYED)["duplicate"]
        assert call.refusal("publish", "muted", room="team", body="unwanted") == "muted"
        assert Backend(site["a"], recorded["revoked"]).refusal("whoami") == "token_revoked"
        assert call("user_deletion", user="gone")["kept"] == ["ledger"]
        small = site.backend(tenant="small")
        assert small.refusal("publish", "ada", room="full", body="x" * 16_000) == "quota_exceeded"
        small("member_set", "ada", room="full", user="dee", role="banned")

        # The batch has two messages that this copy has never seen. A tombstone keeps the erased one out.
        call("import", room="world", batch=recorded["batch"])
        if source == "backup":
            assert call.refusal("history", room="world") == "peers_awaited"
            call("room_update", room="world", detach="eu", home="us")
            call("room_update", room="world", detach="ap")
        assert call.bodies("world") == ["kept", "late"]

        # Work that was due is finished.
        if source == "backup":
            wait_until("the restored cluster asks", lambda: site["a"].metric("attachment_removals_waiting"))
            assert recorded["attachments"]["erased"]["object"] not in outside.removed
            outside.hand_over(recorded["attachments"]["erased"]["id"])
        assert_attachments_continue(call, outside, recorded["attachments"])
        for user in recorded["queued"]:
            call.await_deletion(user)
        wait_until("the failed webhook is sent", lambda: any(it["data"]["room"] == "team" for it in outside.events))


def test_earlier_history_is_indexed_by_author(tmp_path: Path) -> None:
    unpack("rows", tmp_path)
    with Stored(tmp_path / "cluster", WRITTEN + HOUR) as site:
        call = site.start().backend()
        site.await_newest_release(1)
        wait_until("the index is complete", lambda: site["a"].metric("unindexed_rooms") == 0)

        # No membership names the room of reports, so only the backfill can have found it.
        [report] = call("user_export", user="cy")["entries"]
        assert report["room"] == "@reports"
        assert "spam" in str(call.bodies("@reports"))
        assert "edited" in call.bodies("team")

        for user in ("cy", "ada"):
            call("user_delete", user=user, erase=True)
            call.await_deletion(user)
        assert "spam" not in str(call.bodies("@reports"))
        assert "edited" not in call.bodies("team")


def test_a_cursor_of_the_change_stream_continues(tmp_path: Path) -> None:
    recorded = unpack("rows", tmp_path)
    with Stored(tmp_path / "cluster", WRITTEN + HOUR) as site:
        items = site.start().backend()("changes", after=recorded["cursor"])["items"]
    assert [it["room"] for it in items if it.get("deleted")] == ["closed"]
    assert_kept(recorded["answers"]["entries"]["messages"][-3:], [it["event"] for it in items if it["room"] == "team"])


def test_exports_verify_and_are_written_again_byte_for_byte(tmp_path: Path) -> None:
    recorded = unpack("rows", tmp_path)
    (file,) = tmp_path.rglob("*.tigerchat")
    key = tmp_path / "cluster/a/node.key"
    tigerchat("verify", file)
    for room in ("team", "secret", "world", "files"):
        export = tmp_path / f"{room}.jsonl"
        tigerchat("verify", export, "--signed-by", recorded["signer"])
        tigerchat("export", "--file", file, "--room", room, "--out", tmp_path / room, "--sign-key", key)
        assert (tmp_path / room).read_bytes() == export.read_bytes()

    flags = ["--replica-keys", recorded["signer"], "--export", tmp_path / "team.jsonl"]
    assert tigerchat("verify", tmp_path / "receipt.json", *flags).startswith("valid")


def test_two_regions_continue_with_their_directory_and_audit_logs_and_switch(tmp_path: Path) -> None:
    recorded = unpack("regions", tmp_path)
    for file in tmp_path.rglob("*.tigerchat"):
        tigerchat("verify", file)

    with Stored(tmp_path / "cluster") as site:
        site.start().heals()
        site.await_newest_release(0, *{it["shard"] for tenant in recorded["tenants"] for it in tenant["shards"]})
        assert_kept(recorded["tenants"], site.rows("tenant", "list"))
        assert_kept(recorded["answers"], features.answers(site.backend()))
        assert site.rows("audit", "verify")[0]["actions"] == recorded["actions"]
        assert "room_open" in site.call("x", "room_open", site["a"].mint("ada", "--tenant", "acme"), room="new")

        # The key that signed the receipt has been rotated since.
        config = site.folder / "operator/tigerchat.toml"
        assert tigerchat("verify", tmp_path / "receipt.json", "--config", config).startswith("valid")

        site.region("switch", "west")
        assert_serves(site.backend("x"), recorded)


def test_mirrors_are_promoted_without_the_active_region(tmp_path: Path) -> None:
    recorded = unpack("regions", tmp_path)
    with Stored(tmp_path / "cluster") as site:
        site.resume("x")
        wait_until("the mirrors are open", lambda: all(it["copied"] for it in site.copies()["shards"]))
        site.region("promote", "west", "--accept-loss")
        assert_serves(site.backend("x"), recorded)


def test_a_lost_region_rejoins_with_its_lost_message_and_ban(tmp_path: Path) -> None:
    recorded = unpack("promoted", tmp_path)
    lost = tmp_path / "lost.jsonl"
    with Stored(tmp_path / "cluster") as site:
        site.resume("xa")
        site["x"].wait()
        site.region("rejoin", "main", "--out", lost)
        assert '"lost"' in [json.loads(line).get("body") for line in lost.read_text().splitlines()]
        members = site.backend("x")("members", room="lobby", consistency="linearizable")["members"]
        assert {it["user"]: it["role"] for it in members}["eve"] == "banned"
        assert_serves(site.backend("x"), recorded)


def test_a_backup_of_many_shards_is_restored(tmp_path: Path) -> None:
    recorded = unpack("regions", tmp_path)
    with Stored(restore(tmp_path)) as site:
        site.start().heals()
        assert_kept(recorded["tenants"], site.rows("tenant", "list"))
        assert_serves(site.backend(), recorded)


def test_a_cluster_without_a_directory_remembers_its_recovery_and_its_replaced_replica(tmp_path: Path) -> None:
    recorded = unpack("recovered", tmp_path)
    with Stored(tmp_path / "cluster") as site:
        site.start().heals()
        site.await_newest_release(1)
        assert [it["replica"] for it in site.rows("members")[0]["replicas"]] == recorded["voters"]
        assert "connect" in site.call("c", "connect", cluster=recorded["cluster"])
        assert_serves(site.backend("c"), recorded)
        (abandoned,) = site.files("b", "*.abandoned")
        assert "edited" in tigerchat("export", "--file", abandoned, "--room", "team")


def test_a_node_that_has_begun_waits_for_its_missing_volume(tmp_path: Path) -> None:
    unpack("rows", tmp_path)
    shutil.rmtree(tmp_path / "cluster/a/data")
    with Stored(tmp_path / "cluster") as site:
        site.resume("a")
        assert site.reports("mount") == "unavailable"
        assert not site.files("a")


def test_a_development_cluster_serves_its_attachment(tmp_path: Path) -> None:
    recorded = unpack("dev", tmp_path)
    with Dev(tmp_path) as dev:
        grant = Backend(dev, "demo:bob")("download", room="general", attachment=recorded["attachment"])
        assert transfer(grant["url"])[2] == b"picture"


def test_the_search_index_rebuilds_itself_with_stems(tmp_path: Path) -> None:
    recorded = unpack("dev", tmp_path)
    with Dev(tmp_path) as dev:
        search = Service(tmp_path / "search")
        search.edit(f":{recorded['search']}", f":{search.port}")
        search.edit(f":{recorded['edge']}", f":{dev.port}")
        with search.spawn():
            search.wait()
            wait_until("the edit is found", lambda: search.texts("demo:bob", "cursor"))
            assert search.texts("demo:bob", "note") == ["note one", "note after the cursor"]
            assert search.texts("demo:bob", "notes one") == ["note one"]
            assert search.metric("search_rebuilds_total") == 1


def test_the_rust_outbox_sends_what_is_left_once_and_in_order(tmp_path: Path) -> None:
    unpack("rows", tmp_path)
    with Stored(tmp_path / "cluster", WRITTEN + HOUR) as site:
        node = site.start()["a"]
        words = ["chat", "slow", f"--edge=ws://127.0.0.1:{node.port}", "--json", "--outbox", tmp_path / "outbox"]
        environment = {"TIGERCHAT_TOKEN": site.token("sam")}
        subprocess.run([BINARY, *words], env=environment, input=b'{"body":"new"}\n', check=True, timeout=PATIENCE)
        assert site.backend().bodies("slow") == ["sent", "refused", "waiting", "new"]
