"""The index: what it holds, when text leaves it, and its rebuilding."""

import base64
import re
import shutil

from searches import Searched, Service, command, post
from servers import ROOT, wait_until


def test_results_follow_history_while_the_index_cannot(tmp_path):
    with Searched(tmp_path) as site:
        service, token = site.begin().service, site.token("ada")
        rooms = ["erased", "edited", "expired", "left", "banned", "recreated", "kept"]
        for room in rooms:
            site.ok("room_create", room=room, kind="private" if room == "left" else "open", members=["ada", "bob"])
            assert site.say("bob", room, f"stale {room}") == "2"
        site.settle(*rooms)
        assert len(service.hits(token, "stale")) == len(rooms)
        # The service keeps its open files, but can neither commit nor make a new index.
        (service.folder / "data").rename(service.folder / "moved")
        (service.folder / "data").touch()
        site.ok("erase", room="erased", seq=2)
        site.ok("edit", "bob", room="edited", seq=2, body="fresh")
        site.ctl("retention", "set", "--yes", "--room", "expired", "--messages", 1)
        site.ok("member_remove", room="left", user="ada")
        site.ok("member_set", room="banned", user="ada", role="banned")
        site.ok("room_delete", room="recreated")
        site.ok("room_create", room="recreated", kind="open")
        assert service.page(token, "stale", limit=1, order="oldest").keys() == {"hits"}
        assert service.texts(token, "stale") == ["stale kept"]
        assert service.metric("search_messages") == 2 * len(rooms)
        wait_until("the failure is reported", lambda: "18007" in service.log.read_text())
        assert service.metric("search_up") == 0

        (service.folder / "data").unlink()
        wait_until("the index is rebuilt", lambda: service.texts(token, "fresh") == ["fresh"])
        assert service.metric("search_rebuilds_total") == 2


def test_removed_terms_leave_the_files(tmp_path):
    words = {
        "erased": "абвгдежз",
        "edited": "иклмнопр",
        "expired": "стуфхцчш",
        "deleted": "αβγδεζηθ",
        "kept": "ικλμνξοπ",
    }
    with Searched(tmp_path) as site:
        site.service.edit('purge = "1h"', 'purge = "1s"')
        service = site.begin().service
        for room, word in words.items():
            site.ok("room_open", room=room)
            site.say("bob", room, word)
        site.ok("room_create", "bob", room="secret", encrypted=True)
        site.ok("publish", "bob", room="secret", basis=1, body=base64.b64encode(b"ciphertext").decode())
        site.settle(*words)
        assert service.metric("search_messages") == 2 * len(words)

        def stored():
            files = wait_until("the files are read", service.files)
            return {room for room, word in words.items() if trace(word) in files}

        wait_until("the files have all terms", lambda: stored() == words.keys())
        site.ok("erase", room="erased", seq=1)
        site.ok("edit", "bob", room="edited", seq=1, body="other")
        site.ctl("retention", "set", "--yes", "--room", "expired", "--messages", 1)
        site.ok("room_delete", room="deleted")
        wait_until("only one term is left", lambda: stored() == {"kept"})
        assert service.texts(site.token("ada"), words["kept"]) == [words["kept"]]


def trace(word):
    """The middle of a term in tantivy's dictionary: its bytes backwards, each with the header of a state."""
    return b"".join(bytes([it, 0xC0]) for it in reversed(word[2:-2].encode()))


def test_a_restart_resumes_and_another_cluster_rebuilds(tmp_path, dev):
    service, first = Service(tmp_path / "search"), dev()
    service.init("--dev", f"--edge=http://127.0.0.1:{first.port}")

    def publish(port, text):
        assert post(port, "demo:ada", {"body": text}, path="/v1/rooms/general/messages")[0] == 201

    def finds(*texts):
        service.wait()
        wait_until("the texts are found", lambda: service.texts("demo:bob", "note") == list(texts))

    publish(first.port, "note one")
    with service.spawn():
        finds("note one")
        assert "another process" in command("run", "--config", service.config, code=1)
    publish(first.port, "note two")
    with service.spawn():
        finds("note one", "note two")
        assert service.metric("search_rebuilds_total") == 0
        names = set(re.findall(r"^# TYPE tigerchat_search_(\w+)", service.admin("/metrics"), re.MULTILINE))
        assert names == set(re.findall(r"^\| `(\w+)` \| (?:gauge|counter|histogram)", manual(), re.MULTILINE))
        first.__exit__()
        status, reply, headers = post(service.port, "demo:bob", {"query": "note"})
        assert (status, reply["error"]["name"], headers["Retry-After"]) == (503, "search_unavailable", "1")

        shutil.rmtree(tmp_path / "dev")
        second = dev()
        publish(second.port, "note three")
        service.edit(f":{first.port}", f":{second.port}")
        assert "configuration reloaded" in service.reload()
        finds("note three")
        assert service.metric("search_messages") == 1 and "14008" in service.log.read_text()


def test_other_fields_and_languages_apply_to_old_messages(tmp_path, dev):
    service, port = Service(tmp_path / "search"), dev().port
    service.init("--dev", f"--edge=http://127.0.0.1:{port}")
    for body in [{"content": "note"}, {"text": "x", "cards": [{"title": "a note"}]}, {"text": "notes"}]:
        assert post(port, "demo:ada", {"body": body}, path="/v1/rooms/general/messages")[0] == 201

    with service.spawn():
        service.wait()
        wait_until("the default field is found", lambda: service.texts("demo:bob", "note") == ["notes"])
        wait_until("the others are reported", lambda: "no text to search" in service.log.read_text())

        settings = 'fields = ["content", "text", "cards.*.title"]\nlanguages = []\n'
        service.edit("[tenants.default]\n", "[tenants.default]\n" + settings)
        service.reload()
        wait_until("the index is rebuilt", lambda: service.texts("demo:bob", "note") == ["note", "x\na note"])

    service.edit("languages = []", 'languages = ["latin"]')
    assert "turkish" in command("check", "--config", service.config, code=1)


def manual():
    return (ROOT / "docs/operating/search.md").read_text()


def test_a_tenant_that_is_removed_loses_its_index(tmp_path):
    with Searched(tmp_path, tenants=["default", "acme"]) as site:
        service = site.begin().service
        assert command("check", "--config", service.config).count(": ok") == 2
        service.edit('[tenants.acme]\nkey_file = "acme.key"\n', "")
        service.reload()
        service.wait()
        assert [it.name for it in service.folder.glob("data/*.index")] == ["default.index"]
        status, reply, _ = post(service.port, site.token("ada", "acme"), {"query": "a"})
        assert (status, reply["error"]["name"]) == (501, "unsupported")

        (service.folder / "user.token").write_text(site.token("ada"))
        (service.folder / "user.token").chmod(0o600)
        service.edit('key_file = "default.key"', 'token_file = "user.token"')
        assert "10006 forbidden: expected a server token" in command("check", "--config", service.config, code=1)
