"""The generator of io-real/tests/golden/0.1.2, whose README has the command. It never overwrites a file."""

import json
import re
import secrets
import shutil
import struct
import subprocess
import tarfile
from pathlib import Path
from urllib.parse import urlsplit

import pytest

import features
import relaying
from features import Backend, Json
from operated import tigerchat
from searches import Service, command
from servers import BINARY, Dev, wait_until
from stored import GOLDEN, WRITTEN, Outside, Stored
from stores import describe, put

LOG_ENTRIES = 16
ROW_TAGS = {*range(1, 33), 128, 129}
RUN_TAG = 21
# The tag, the room's slot and base, and an entry's id.
TOMBSTONE_KEY_BYTES = 1 + 4 + 8 + 16


@pytest.fixture(autouse=True)
def released_binary() -> None:
    assert "0.1.2" in tigerchat("version")


def keep(name: str, folder: Path, recorded: Json, version: str = "0.1.2") -> None:
    def select(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
        # The file `clock` counts only until the machine restarts.
        return None if member.issym() or member.name.endswith((".log", "/clock")) else member

    (folder / "recorded.json").write_text(json.dumps(recorded, indent=1))
    (GOLDEN / version).mkdir(exist_ok=True)
    with tarfile.open(GOLDEN / version / f"{name}.tar.xz", "x:xz") as archive:
        archive.add(folder, ".", filter=select)


def new_cluster(folder: Path, names: str = "a", shards: int = 0, standby: str = "") -> Stored:
    """Its files are small and not encrypted, so that they compress. It has no certificates, which would expire."""
    nodes = {name: f"--node={name}=127.0.0.1:{7000 + 4 * index}" for index, name in enumerate(names + standby)}
    tigerchat("init", folder, "--size=dev", *map(nodes.get, names), *([f"--shards={shards}"] if shards else []))
    if standby:
        tigerchat("init", folder, "--add", "--region=west", *map(nodes.get, standby))

    tables = "\n[tenants.small]\nid = 2\nquota_percent = 1\nuser_quota_percent = 1\n"
    for tenant in ("default", "small"):
        tables += f'[tenants.{tenant}.keys.golden]\nalgorithm = "HS256"\nkey_file = "{tenant}.secret"\n'
        tables += "server_tokens = true\n"
        secret = secrets.token_hex(32)
        for node in folder.iterdir():
            (node / f"{tenant}.secret").touch(0o600)
            (node / f"{tenant}.secret").write_text(secret)

    sizes = f"log_entries = {LOG_ENTRIES}\nrooms = 128\nkeys = 64\nthreads = 16\npresent = 16\nfile_max_gib = 1\n"
    for path in folder.glob("*/tigerchat.toml"):
        text = re.sub(r"\[tls\]\n(.+\n)+", "", path.read_text())
        text = text.replace('master_key_file = "master.key"', "encrypt = false")
        path.write_text(text.replace("[shard]\n", "[shard]\n" + sizes) + tables)
    return Stored(folder, WRITTEN)


def new_region(folder: Path, name: str) -> Stored:
    site = new_cluster(folder)
    site.settings.update(relaying.settings(name, *{"eu", "us", "ap"} - {name}))
    return site


def checkpoint(call: Backend) -> None:
    """Writes until the log has wrapped. That also evicts Ada's earlier keys."""
    call("room_open", room="filler")
    for number in range(LOG_ENTRIES):
        call("publish", "ada", room="filler", body=number, idempotency_key=secrets.token_hex(4))


def add_ballast(call: Backend) -> None:
    """Makes the oldest run of rows large. Otherwise each checkpoint would merge all runs, and drop the deleted rows."""
    packages = ["A" * 1200] * 8
    for number in range(96):
        device = {"device": features.DEVICE, "version": 1, "certificate": "AAAA", "key_packages": packages}
        call("device_set", f"ballast-{number}", **device)


def leave_tombstone(us: Backend, eu: Backend, folder: Path) -> str:
    """`us` loses a room, and gets an erasure whose target has expired in `ap`. Returns eu's batch with that target."""
    with (
        new_region(folder / "ap", "ap").start() as third,
        new_region(folder / "lost", "us").start() as lost,
    ):
        ap = third.backend()
        eu("room_create", room="world", regions=["eu", "us", "ap"], members=["ada"], title="World")
        erased = eu("publish", "ada", room="world", body="erased elsewhere")["seq"]
        relaying.carry(eu, ap)
        eu("publish", "ada", room="world", body="late")
        ap("erase", room="world", seq=erased)
        kept = ap("publish", "ada", room="world", body="draft")["seq"]
        ap("edit", "ada", room="world", seq=kept, body="kept")
        ap("react", "ada", room="world", seq=kept, emoji="🐯")

        # Retention waits until each peer has confirmed. `eu` stays without the erasure, as a slower peer would.
        relaying.carry(ap, lost.backend())
        with new_region(folder / "other-eu", "eu").start() as other:
            relaying.carry(ap, other.backend())
        third.ctl("retention", "set", "--yes", "--room", "world", "--messages", 4)
        assert ap("history", room="world")["first"] == "3"
        relaying.carry(ap, us)

    probe = eu("export", room="world", to="us")["batch"]
    position = us("import", room="world", batch=probe)["position"]
    return eu("export", room="world", to="us", after=position)["batch"]


def add_attachments(call: Backend) -> Json:
    call("room_create", room="files", members=["ada"])
    added = {}
    for name in ("kept", "erased", "unused"):
        grant = call("upload", "ada", room="files", **describe(name.encode()))
        added[name] = {"id": grant["attachment"], "object": urlsplit(grant["url"]).path}
        if name != "unused":
            added[name]["seq"] = call("publish", "ada", room="files", body=name, attachments=[grant["attachment"]])[
                "seq"
            ]
    call("erase", room="files", seq=added["erased"]["seq"])
    return added


def draw_on_reserve(call: Backend) -> None:
    """A user who has used up their share bans another."""
    call("room_create", room="full")
    call("member_set", room="full", user="ada", role="owner")
    wait_until("the share is used up", lambda: "error" in call.reply("publish", "ada", room="full", body="x" * 16_000))
    call("member_set", "ada", room="full", user="eve", role="banned")


def queue_messages(site: Stored, outbox: Path) -> None:
    """Leaves an outbox with a finished write, and two that slow mode holds back."""
    call = site.backend()
    call("room_create", room="slow", members=["ada", "sam"], slow_mode=3600)
    environment = {"TIGERCHAT_TOKEN": site.token("sam")}
    words = ["chat", "slow", f"--edge=ws://127.0.0.1:{site['a'].port}", "--json", "--outbox", outbox]
    with subprocess.Popen([BINARY, *words], env=environment, stdin=subprocess.PIPE) as client:
        try:
            for body in ("sent", "refused", "waiting"):
                client.stdin.write(json.dumps({"body": body, "mentions": ["ada"]}).encode() + b"\n")
                client.stdin.flush()
                wait_until("it is stored", lambda body=body: outbox.exists() and body in outbox.read_text())
                wait_until("the first is done", lambda: "remove" in outbox.read_text())
        finally:
            client.kill()
    call("room_update", room="slow", slow_mode=0)


def stored_rows(backup: Path) -> list[tuple[bytes, bytes]]:
    """The keys and values in an unencrypted backup, by docs/reference/grid-format.md."""
    rows = []
    blocks = (backup / "blocks").read_bytes()
    while blocks:
        (size,) = struct.unpack_from("<I", blocks, 8)
        block = blocks[16 : 16 + size]
        blocks = blocks[16 + size :]
        if block[4] == 6:
            rows += rows_of(block[32:])
    return rows


def rows_of(body: bytes) -> list[tuple[bytes, bytes]]:
    """Nothing for a block of pages, which has the same kind but other sizes."""
    (size,) = struct.unpack_from("<I", body)
    rest = body[4 : 4 + size]
    rows = []
    while len(rest) > 3:
        key, value = struct.unpack_from("<HB", rest)
        rows.append((rest[3 : 3 + key], rest[3 + key : 3 + key + value]))
        rest = rest[3 + key + value :]
    return rows if len(body) == 4 + size + 4 * len(rows[::8]) else []


def interrupt_deletions(site: Stored, users: list[str]) -> None:
    """Stops the node when a checkpoint has these deletions, and most of them are still queued."""
    chat = site.chat("a", token=site.backend().token)
    with chat.socket:
        for number, user in enumerate(users, 100):
            chat.socket.send(json.dumps({"id": number, "user_delete": {"user": user, "erase": True}}))
        assert all("user_delete" in chat.receive() for _ in users)
        for number in range(LOG_ENTRIES):
            chat.call("publish", room="filler", body=number)
        site.kill("a")


def test_rows(tmp_path: Path) -> None:
    out = tmp_path / "out"
    with new_region(out / "cluster", "us") as site, Outside(503) as outside:
        config = site["a"].folder / "tigerchat.toml"
        plain = config.read_text()
        outside.serve(site)
        call = site.start().backend()
        recorded = {"revoked": site.token("eve"), "queued": [f"queued-{number}" for number in range(30)]}
        wait_until("webhooks are sent", lambda: site["a"].metric("webhook_is_sender"))
        features.add(call)
        call("revoke", user="eve")
        call("member_set", room="team", user="muted", role="member", muted=86_400)
        wait_until("the webhook's failure is stored", lambda: site.rows("webhooks", "list"))

        recorded["attachments"] = add_attachments(call)
        draw_on_reserve(site.backend(tenant="small"))
        with new_region(tmp_path / "eu", "eu").start() as peer:
            recorded["batch"] = leave_tombstone(call, peer.backend(), tmp_path)
        call("room_create", room="ended", regions=["us", "eu"])
        call("room_delete", room="ended")
        queue_messages(site, out / "outbox")
        add_ballast(call)
        checkpoint(call)

        recorded["cursor"] = call("changes", after="now")["cursor"]
        features.remove(call)
        recorded["answers"] = features.answers(call)
        (out / "receipt.json").write_text(json.dumps(call("receipt", room="team")))
        interrupt_deletions(site, recorded["queued"])
        config.write_text(plain)

    (file,) = site.files("a")
    key = site["a"].folder / "node.key"
    recorded["signer"] = tigerchat("key", "public", key).strip()
    tigerchat("backup", "--file", file, "--out", out / "backup", "--sign-key", key)
    for room in ("team", "secret", "world", "files"):
        tigerchat("export", "--file", file, "--room", room, "--out", out / f"{room}.jsonl", "--sign-key", key)

    rows = stored_rows(out / "backup")
    live = {key for key, value in rows if value} - {key for key, value in rows if not value}
    assert {key[0] for key in live} == ROW_TAGS
    assert any(key[0] == RUN_TAG and len(key) == TOMBSTONE_KEY_BYTES for key in live)
    hidden = {key for key, value in rows if value} - live
    assert any(b"leaver" in key for key in hidden), "a merge has dropped the deleted rows"
    keep("rows", out, recorded)


def await_mirrors(site: Stored) -> None:
    wait_until("all is copied", lambda: all(it["lag_ops"] == 0 for it in site.copies()["shards"]))


def test_regions(tmp_path: Path) -> None:
    with new_cluster(tmp_path / "cluster", shards=2, standby="x") as site:
        site.resume("ax")
        site["a"].wait()
        site.region("add", "west")
        call = site.backend()
        features.add(call)
        features.remove(call)
        call("room_open", room="lobby")
        (tmp_path / "receipt.json").write_text(json.dumps(call("receipt", room="team")))
        site.ctl("node", "rotate-key", "a")
        site.ctl("tenant", "create", "acme", "--shards", 1)
        site.ctl("config", "import")
        await_mirrors(site)

        site.stop("x")
        call("publish", room="lobby", body="lost")
        call("member_set", room="lobby", user="eve", role="banned")
        site.kill("a")
        site.resume("x")
        site.await_mirrors()
        site.region("promote", "west", "--accept-loss")
        recorded = {"answers": features.answers(site.backend("x"))}
        site.stop("x")
        keep("promoted", tmp_path, recorded)

        site.resume("xa")
        site.region("rejoin", "main", "--out", tmp_path / "lost.jsonl")
        site.region("switch", "main")
        site.ctl("tenant", "split", "default", "--room", "team")
        site.ctl("backup", "--to", tmp_path / "backup")
        recorded = {"answers": features.answers(call), "tenants": site.rows("tenant", "list")}
        recorded["actions"] = site.rows("audit", "verify")[0]["actions"]
        await_mirrors(site)
        for name in "ax":
            site.stop(name)
    keep("regions", tmp_path, recorded)


def await_voters(site: Stored, count: int) -> list[int]:
    def voters() -> list[int] | None:
        replicas = site.rows("members")[0]["replicas"]
        found = [it["replica"] for it in replicas if it["role"] != "standby"]
        return found if len(found) == len(replicas) == count else None

    return wait_until("all replicas vote", voters)


def test_recovered(tmp_path: Path) -> None:
    with new_cluster(tmp_path / "cluster", "abc") as site:
        call = site.start().backend()
        features.add(call)
        features.remove(call)
        features.answers(call)
        site.kill("bc")
        site.reports("tigerctl recover")
        site.ctl("recover", "--yes")
        site.resume("bc")
        await_voters(site, 3)

        site.kill("c")
        shutil.rmtree(site["c"].folder / "data")
        site.ctl("replace", "c", "--yes", "--no-wait")
        site.spawn("c")
        site["c"].wait()
        recorded = {"voters": await_voters(site, 3), "answers": features.answers(call)}
        recorded["cluster"] = site.call("a", "connect", call.token)["connect"]["cluster"]
        for name in "abc":
            site.stop(name)
    keep("recovered", tmp_path, recorded)


def test_dev(tmp_path: Path) -> None:
    assert "0.1.2" in command("--version")
    with Dev(tmp_path) as dev:
        call = Backend(dev, "demo-server:backend")
        grant = call("upload", "ada", room="general", **describe(b"picture"))
        assert put(grant, b"picture") == 200
        call("publish", "ada", room="general", body="note one", attachments=[grant["attachment"]])
        call("publish", "ada", room="general", body="note two")

        search = Service(tmp_path / "search")
        search.init("--dev", f"--edge=http://127.0.0.1:{dev.port}")
        with search.spawn():
            search.wait()
            wait_until("the index is complete", lambda: len(search.texts("demo:bob", "note")) == 2)
        call("edit", "ada", room="general", seq=2, body="note after the cursor")
    keep("dev", tmp_path, {"attachment": grant["attachment"], "edge": dev.port, "search": search.port})
