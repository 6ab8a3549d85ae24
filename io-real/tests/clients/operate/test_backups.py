"""Backups that leave the cluster, restores from them, and the commands on a stopped node's files."""

import json
import re
import shutil
import signal
import subprocess

import pytest

from issuers import Key
from operated import Load, Site, tigerchat
from servers import BINARY, PATIENCE, wait_until

SECRET = "a text that no backup shows"


def refused(*arguments):
    done = subprocess.run([BINARY, *map(str, arguments)], capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert done.returncode == 1, done.stdout + done.stderr
    return done.stderr


def config(site, name):
    return "--config", site.folder / name / "tigerchat.toml"


def fill(site, shards, count=3):
    """Writes to a room on each shard. Returns their histories."""
    rooms, chat = list(site.rooms_by_shard().values()) if shards else ["general"], site.chat("a")
    with chat.socket:
        for room in rooms:
            chat.call("room_open", room=room)
            assert all("publish" in chat.call("publish", room=room, body=[at, SECRET * 99]) for at in range(count))
    return {room: site.history(room) for room in rooms}


def new_site(folder, shards, names="abc", **options):
    return Site(folder, names, flags=["--shards", shards] if shards else [], **options)


def restored_site(folder, backup, old, *flags, names="abc"):
    return Site(
        folder, names, size=None, flags=["--restore", backup, "--old-operator", old.folder / "operator", *flags]
    )


def refused_init(folder, backup, *flags):
    cause = refused("init", folder, "--node=a=127.0.0.1", "--restore", backup, *flags)
    assert not list(folder.glob("*"))
    return cause


def continues(site, histories, token=None):
    chat = site.start().chat("a", token=token)
    with chat.socket:
        for room, history in histories.items():
            assert "room_open" in chat.call("room_open", room=room)
            assert site.history(room) == history
            assert chat.call("publish", room=room, body="new")["publish"]["seq"] == str(len(history) + 1)


@pytest.mark.parametrize("shards", [None, pytest.param(2, marks=pytest.mark.slow)])
def test_a_fetched_backup_restores_without_the_old_nodes(tmp_path, shards):
    backup, key = tmp_path / "monday", Key("HS256")
    with new_site(tmp_path / "old", shards) as old:
        for folder in old.folder.glob("*/"):
            (folder / "acme.key").write_text(key.private)
            (folder / "acme.key").chmod(0o600)
        tables = '\n[tenants.acme]\nid = 2\n[tenants.acme.keys.main]\nalgorithm = "HS256"\nkey_file = "acme.key"\n'
        old.edit_all(lambda text: text + tables)
        histories, token = fill(old.start(), shards, 300), old["a"].mint("ada")
        files, load = set(old.folder.glob("?/data/*")), Load(old, ["load"])
        load.advances()
        acknowledged = len(load.pairs[0][0].seqs)
        (done,) = old.rows("backup", "--to", backup)
        load.finish()
        assert [it["current"] for it in done["shards"]] == [True] * (shards or 1) and not done["missing"]
        assert set(old.folder.glob("?/data/*")) <= files
        assert all({"command": "backup-fetch"} in old.actions(it["node"]) for it in done["shards"])
        assert "never overwrites" in old.ctl("backup", "--to", backup, code=1)
        sent = old.history("load")
    for name in "abc":
        shutil.rmtree(old[name].folder)
    subprocess.run(["sha256sum", "--check", "SHA256SUMS"], cwd=backup, check=True)
    assert all(json.loads(path.read_text())["blocks"] for path in backup.rglob("backup.json"))
    assert not any(SECRET.encode() in path.read_bytes() for path in backup.rglob("*") if path.is_file())

    with restored_site(tmp_path / "new", backup, old) as new:
        # As `scp` does, this gives the data files other inodes.
        shutil.copytree(new["a"].folder.rename(tmp_path / "sent"), new["a"].folder)
        continues(new, histories, token)
        kept = new.history("load")
        assert len(kept) >= acknowledged and kept == sent[: len(kept)]
        new.chat("b", token=key.sign(tenant="acme")).join("general").socket.close()

    bad, operator = tmp_path / "bad", ("--old-operator", old.folder / "operator")
    assert "17009" in refused_init(bad, backup)
    assert "17001" in refused_init(bad, backup, "--signed-by", done["signed_by"])
    assert "17010" in refused_init(bad, backup, "--old-operator", new.folder / "operator")
    assert "17002" in refused_init(bad, backup, *operator, "--backup-key", new["a"].folder / "master.key")
    with max(backup.rglob("blocks")).open("ab") as blocks:
        blocks.write(b"\0")
    assert "damaged" in refused_init(bad, backup, *operator)


@pytest.mark.parametrize("shards", [None, 2])
@pytest.mark.slow
def test_a_survivor_is_backed_up_and_an_empty_node_is_not(tmp_path, shards):
    with new_site(tmp_path / "old", shards) as old:
        old.start().stop("c", signal.SIGKILL)
        # Without c, every acknowledged message is on a.
        histories = fill(old, shards)
        for name in "ab":
            old.stop(name, signal.SIGKILL)
        shutil.rmtree(old["b"].folder / "data")
        for name in "ab":
            old.spawn(name)
            node = old[name]
            wait_until("it runs", lambda it=node: it.admin("/livez") or it.process.poll() is not None)
        done = subprocess.run(
            old.command("backup", "--to", tmp_path / "last"), capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stderr
        assert len(re.findall(r"on node a .* after op \d+, of 20.* is missing", done.stderr)) == (shards or 1)
        assert "node a wrote" in old.ctl("backup", "a")
        old.stop("a", signal.SIGKILL)
        assert "nothing was backed up" in old.ctl("backup", "--to", tmp_path / "empty", code=1)
        assert not list((tmp_path / "empty").iterdir())
    with restored_site(tmp_path / "new", tmp_path / "last", old, names="a") as new:
        continues(new, histories)


def test_a_backup_takes_what_it_can_and_a_restore_names_the_rest(tmp_path):
    backup = tmp_path / "most"
    with new_site(tmp_path / "old", 3) as old:
        histories = fill(old.start(), 3)
        for path in [*old.folder.glob("?/data/shard-2-*"), *old.folder.glob("[ab]/data/shard-3-*")]:
            path.unlink()
        printed = old.ctl("backup", "a", "--to", backup, "--json", code=1)
        done = json.loads(printed.splitlines()[0])
        assert [it["shard"] for it in done["shards"]] == [1, 3] and done["shards"][1]["node"] == "c"
        assert [it["shard"] for it in done["missing"]] == [2] and re.search("17035 .* lacks shard 2", printed)
        assert re.search("signed the whole backup.*lacks shard 2", old.ctl("backup", code=1), re.DOTALL)
    assert "lacks shard-2" in refused_init(tmp_path / "bad", backup, "--old-operator", old.folder / "operator")
    with restored_site(tmp_path / "new", backup, old, "--partial") as new:
        continues(new, histories | {list(histories)[1]: []})

    other, key = Site(tmp_path / "other"), old["c"].folder / "master.key"
    for pattern, others in {"shard-3-*": "shard 1, shard 2", "replica-*.tigerchat": "shard 2, shard 3"}.items():
        one = tmp_path / pattern[:5]
        tigerchat("backup", "--file", next(old["c"].folder.glob(f"data/{pattern}")), "--key", key, "--out", one)
        restore = ("restore", "--from", one, "--backup-key", key, "--unverified", *config(other, "a"))
        assert re.search(f"17035 .* without {others}", refused(*restore))
        (one / "other-shards").unlink()
        assert "without its other shards" in refused(*restore)
        assert not list(other.folder.glob("a/data/*"))
    assert "as of op" in tigerchat(*restore, "--partial")


def test_fetching_needs_its_own_right_and_always_encrypts(tmp_path):
    with Site(tmp_path / "old", "a", {"storage.encrypt": "false"}) as site:
        fill(site.start(), None)
        site.add_operator("dee", "maintainer")
        assert "16017" in site.ctl("backup", "--to", tmp_path / "out", operator="dee", code=1)
        (site.folder / "operator/backup.key").unlink()
        (done,) = site.rows("backup", "--to", tmp_path / "out")
        assert done["backup_key"] == tigerchat("key", "id", site.folder / "operator/backup.key").strip()
        assert SECRET.encode() not in (tmp_path / "out/log").read_bytes()


@pytest.mark.parametrize("shards", [None, 3])
def test_one_command_rotates_the_master_key_of_a_node(tmp_path, shards):
    with new_site(tmp_path / "site", shards, "a") as site:
        histories, key = fill(site.start(), shards), site["a"].folder / "master.key"
        rotate, check = ("key", "rotate-master", *config(site, "a")), ("check-config", *config(site, "a"))
        assert "stop it first" in refused(*rotate)
        site.stop("a")
        files, old, old_id = (
            sorted(site.folder.glob("a/data/*.tigerchat")),
            key.read_text(),
            tigerchat("key", "id", key),
        )

        # The state after an interruption: only one file has the next key.
        following = key.with_name("master.key.next")
        tigerchat("key", "make", following)
        for _ in range(2):
            tigerchat("key", "rotate", files[-1], "--key", key, "--to", following)
        assert "17002" in refused(*check) and files[-1].name in refused(*check)
        key.chmod(0o440)
        assert tigerchat(*rotate).count("encrypted with") == len(files)
        assert key.read_text() != old == key.with_name(f"master.key.{old_id.strip()}").read_text()
        assert key.stat().st_mode & 0o777 == 0o440 and not following.exists() and "is valid" in tigerchat(*check)
        tigerchat(*rotate)

        tigerchat("key", "make", tmp_path / "mine")
        for _ in range(2):
            assert "give the node the key" in tigerchat(*rotate, "--to", tmp_path / "mine")
        assert "17002" in refused(*rotate) and not following.exists()
        tigerchat(*rotate, "--key", tmp_path / "mine")
        continues(site, histories)


@pytest.mark.parametrize("shards", [None, 2])
def test_export_finds_the_file_of_a_room(tmp_path, shards):
    with new_site(tmp_path / "site", shards, "a") as site:
        histories = fill(site.start(), shards)
    for room in histories:
        tigerchat("export", *config(site, "a"), "--room", room, "--out", tmp_path / room)
        assert "3 in total" in tigerchat("verify", tmp_path / room)
    assert "use that of node a" in refused("export", *config(site, "operator"), "--room", room)
    if shards:
        first = ("--file", site["a"].folder / "data/replica-0.tigerchat", "--key", site["a"].folder / "master.key")
        assert "belongs to another shard" in refused("export", *first, "--room", room)
