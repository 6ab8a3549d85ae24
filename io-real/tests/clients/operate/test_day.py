"""An operator's day on real processes, while clients write and read."""

import re
import shutil
import signal

import pytest

from operated import Reader, Site, Writer, make_key, tigerchat
from servers import wait_until


def rolling_restart(site):
    for name in site.nodes:
        site.ctl("drain", name)
        assert site[name].admin("/readyz") is None
        site.stop(name)
        site.spawn(name)
        site.ctl("wait", name)


def kill_the_primary(site):
    name = site.status()["primary"]
    site.stop(name, signal.SIGKILL)
    assert f"node {name} is down" in site.serving_status()["summary"]
    # That is advised only when the other backup follows the new primary.
    wait_until("it can be replaced", lambda: f"`tigerctl replace {name}`" in site.ctl("status", code=1).splitlines()[0])
    site.spawn(name)
    site.ctl("wait", name)


def replace_b(site):
    site.stop("b", signal.SIGKILL)
    shutil.rmtree(site["b"].folder / "data")
    site.ctl("replace", "b", "--yes", "--no-wait")
    site.spawn("b")
    site.ctl("wait", "b")
    assert {member["replica"] for member in site.rows("members")[0]["replicas"]} == {0, 2, 3}


def rotate_the_keys_of_c(site):
    folder = site["c"].folder
    old, new = tigerchat("key", "public", folder / "node.key").strip(), make_key(folder / "new.key")
    site.edit_all(lambda text: text.replace(f'"{old}"', f'"{old}", "{new}"'))
    (folder / "new.key").replace(folder / "node.key")
    site["c"].reload()
    site.edit_all(lambda text: text.replace(f'"{old}", ', ""))
    site.ctl("wait")
    site.ctl("drain", "c")
    site.stop("c")
    tigerchat("key", "rotate", folder / "data/replica-2.tigerchat", "--key", folder / "master.key")
    site.spawn("c")
    site.ctl("wait", "c")
    return {"from": old, "to": new}


def restore(site, backup, restored):
    signer = tigerchat("key", "public", site["a"].folder / "node.key").strip()
    restored.edit_all(lambda text: re.sub(r"(?m)^replica = 1$", "replica = 3", text))
    source = ["--from", backup, "--signed-by", signer, "--backup-key", site["a"].folder / "master.key"]
    tigerchat("restore", *source, "--config", restored["b"].folder / "tigerchat.toml")
    for name, replica in {"a": 0, "c": 2}.items():
        folder = restored[name].folder
        (folder / "data").mkdir()
        target = ["--key", folder / "master.key", "--out", folder / f"data/replica-{replica}.tigerchat"]
        tigerchat("restore", *source, "--cluster", restored.id, "--replica", replica, *target)
    restored.start()


@pytest.mark.slow
def test_an_operators_day(tmp_path):
    with Site(tmp_path / "live", "abce", {"audit.file_kib": 16, "audit.commit_head_every": "1s"}) as site:
        assert site.start().ctl("status").startswith("healthy")
        site.chat("a").join("load").socket.close()
        writers = [Writer(site, user, first, interval=0.02) for first, user in enumerate(["ada", "bob"])]
        reader = Reader(site, "cy", 2)
        for client in [*writers, reader]:
            client.start()

        results = {}
        for step in (rolling_restart, kill_the_primary, replace_b, rotate_the_keys_of_c):
            results[step] = step(site)
            for writer in writers:
                writer.advances()
        site.ctl("transfer-leader", "--to", 0)
        before_backup = max(writer.seqs[-1] for writer in writers)
        backup = site.rows("backup", "a", "--name", "monday")[0]
        for writer in writers:
            writer.advances()
            writer.finish()

        sent = sorted((seq, [writer.user, count]) for writer in writers for count, seq in enumerate(writer.seqs))
        assert [seq for seq, _ in sent] == list(range(1, len(sent) + 1))
        wait_until("the reader has everything", lambda: reader.error or len(reader.events) >= len(sent))
        reader.finish()
        assert [(int(event["seq"]), event["body"]) for event in reader.events] == sent == site.history("load")
        assert all(client.connects > 1 for client in [*writers, reader])
        assert site.ctl("status").startswith("healthy")

        site.ctl("audit", "fetch", tmp_path / "archive")
        report = site.rows("audit", "verify", "--offline", tmp_path / "archive")[0]
        assert [(log["node"], log["witnessed"] is not None) for log in report["logs"]] == [(n, True) for n in "abce"]
        assert len(report["notes"]) == 1 and "lost with the disk of node b" in report["notes"][0]
        assert len(list((tmp_path / "archive/a").iterdir())) > 1, "the log was rotated"
        check_the_steps(site, results[rotate_the_keys_of_c], backup)

        with Site(tmp_path / "restored") as restored:
            restore(site, backup["folder"], restored)
            kept = restored.history("load")
            assert len(kept) >= before_backup and kept == sent[: len(kept)]
            assert restored.ctl("audit", "verify").startswith("intact")
            assert restored.audit("b")[0]["data"]["data_file"]["lineage"] == 1


def check_the_steps(site, rotation, backup):
    def events(name, event):
        return [line["data"] for line in site.audit(name) if line["event"] == event]

    commands = {name: [action["command"] for action in site.actions(name)] for name in "ace"}
    assert [commands[name].count("drain") for name in "ace"] == [1, 2, 1]
    assert all("replace" in commands[name] for name in "ace")
    assert "replace-replica" in commands["a"] + commands["c"]
    assert all(len(events(name, "started")) > len(events(name, "stopped")) > 0 for name in "ace")
    assert len({view["primary"] for view in events("c", "view")}) > 1
    assert events("a", "members")[-1]["voters"] == [0, 2, 3]
    assert events("c", "key_rotated") == [rotation]
    assert events("a", "configuration")[-1]["nodes"]["c"]["keys"] == [rotation["to"]]
    assert len({start["data_file"]["file_key"] for start in events("c", "started")}) == 2
    assert events("a", "backup") == [backup] and "backup" in commands["a"]
    assert any(head["digest"] and head["op"] > 0 for head in events("b", "commit_head"))
