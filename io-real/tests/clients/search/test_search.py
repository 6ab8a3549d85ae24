"""Searches, as users make them."""

import json
import time
import urllib.parse

import jsonschema_rs
import pytest

from searches import Searched, post
from servers import get
from workload import Workload


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with Searched(tmp_path_factory.mktemp("search"), tenants=["default", "acme"]) as site:
        yield site.begin()


def test_a_hit_has_the_current_body_and_offsets_in_either_unit(site):
    epoch = site.ok("room_open", room="hits")["epoch"]
    parent = site.say("bob", "hits", "question")
    seq = site.say("zoë", "hits", "draft", parent=parent)
    body = {"text": "🐯 Crème in 東京都", "attachments": [{"name": "creme.png"}], "number": 1.5}
    site.ok("edit", "zoë", room="hits", seq=seq, body=body)
    site.settle("hits")
    (entry,) = site.ok("history", room="hits", limit=1, **{"from": seq})["messages"]
    text = "🐯 Crème in 東京都\ncreme.png"
    hit = {"room": "hits", "epoch": epoch, "seq": seq, "user": "zoë", "time": entry["time"], "parent": parent}
    for offsets, ranges in [(None, [(5, 11), (18, 24), (25, 30)]), ("utf-16", [(3, 8), (13, 15), (16, 21)])]:
        marks = [{"start": start, "end": end} for start, end in ranges]
        # Through the edge, as clients do it.
        status, reply, _ = post(site["a"].port, site.token("ada"), {"query": "CREME 京都", "offsets": offsets})
        assert (status, reply) == (200, {"hits": [hit | {"body": body, "text": text, "highlights": marks}]})
    components = json.loads(get(f"http://127.0.0.1:{site['a'].port}/v1/openapi.json"))["components"]
    jsonschema_rs.validate({"$ref": "#/components/schemas/SearchPage", "components": components}, reply)
    time = int(entry["time"]) // 10**6
    for times, count in [({"since_time": time}, 1), ({"since_time": time + 1}, 0), ({"until_time": time}, 0)]:
        assert len(site.service.hits(site.token("ada"), "creme", **times)) == count
    assert not site.service.hits(site.token("ada"), "draft")


def test_a_token_finds_only_its_tenant_and_the_rooms_of_its_cap(site):
    for room, kind in [("cap.open", "open"), ("cap.own", "private"), ("other", "private")]:
        site.ok("room_create", room=room, kind=kind, members=["zoë"])
        site.say(None, room, f"right {room}")
    site.ok("room_open", None, "acme", room="cap.open")
    site.say("zoë", "cap.open", "right acme", "acme")
    site.settle("cap.open", "cap.own", "other")
    site.settle("cap.open", tenant="acme")
    everything, server = ["right cap.open", "right cap.own", "right other"], site.token("backend", server=True)
    for token, members, expected in [
        (site.token("zoë"), {}, everything),
        (site.token("zoë"), {"rooms": ["other", "none", "not a room", "", "é"]}, everything[2:]),
        (site.token("eve"), {}, everything[:1]),
        (site.token("eve"), {"rooms": ["other"]}, []),
        (site.token("zoë", cap={"cap.*": ["read"], "other": ["write"]}), {}, everything[:2]),
        (site.token("zoë", cap={"cap.o": ["read"]}), {"rooms": ["cap.own"]}, []),
        (site.token("zoë", "acme"), {}, ["right acme"]),
        (server, {}, everything),
        (server, {"as": "eve"}, everything[:1]),
        (site.token("backend", server=True, cap={"other": ["read"]}), {"as": "zoë"}, everything[2:]),
    ]:
        assert site.service.texts(token, "right", **members) == expected
    acting = {"TigerChat-As": urllib.parse.quote("ève")}
    assert len(post(site.service.port, server, {"query": "right"}, acting)[1]["hits"]) == 1
    assert post(site.service.port, site.token("eve"), {"query": "right", "as": "zoë"})[0] == 403
    token = site.token("gone", iat=time.time() - 60)
    site.ok("revoke", user="gone")
    assert post(site.service.port, token, {"query": "right"})[1]["error"]["name"] == "token_revoked"


def test_hidden_matches_change_no_reply(site):
    token = site.token("mia")
    site.ok("room_create", room="seen", members=["mia"])
    site.ok("room_create", room="unseen")
    site.ok("room_create", room="barred", kind="open", members=[{"user": "mia", "role": "banned"}])
    for text in ["plum fig fig", "plum plum fig", "a plum and a fig", "plums figs"]:
        site.say("mia", "seen", text)
    site.settle("seen")

    def replies():
        searches = [(query, order) for query in ["plum fig", "plu*"] for order in ["relevance", "newest", "oldest"]]
        return [site.service.page(token, it, order=order, limit=n) for it, order in searches for n in (2, 3, 4)]

    before = replies()
    batch = [{"room": room, "body": f"plum fig plu{n}"} for n in range(250) for room in ("unseen", "barred")]
    for _ in range(2):
        reply = post(site["a"].port, site.token("backend", server=True), {"messages": batch}, path="/v1/messages")
        assert reply[1]["failed"] == 0
    site.settle("unseen", "barred")
    assert replies() == before


def test_a_user_with_several_pages_of_rooms_finds_all(site):
    rooms = [f"many.{number}" for number in range(105)]
    for room in rooms:
        site.ok("room_create", room=room, members=["max"])
        site.say("max", room, "everywhere")
    site.settle(rooms[-1])
    assert [it["room"] for it in site.service.hits(site.token("max"), "everywhere", 100, order="oldest")] == rooms


def test_whatever_a_user_types_is_a_query(site):
    pasted = "会議は明日です" * 70
    site.ok("room_open", room="typed")
    site.say("ada", "typed", pasted)
    site.settle("typed")

    token = site.token("ada")
    assert site.service.texts(token, pasted) == [pasted]
    assert site.service.texts(token, "") == []
    for query in ['"', "@", ' "*" ', "long " * 999, "x* " * 99]:
        assert site.service.texts(token, query, rooms=["typed"]) == []


def test_a_filter_needs_no_word_and_finds_only_what_the_user_can_read(site):
    file = {"attachments": [{"id": "01", "name": "cat.png"}]}
    bodies = [{"text": "first"}, {"attachments": [{"title": "a card"}]}, file]
    for room, members in [("filter.shared", ["fay", "gil"]), ("filter.own", ["fay"])]:
        site.ok("room_create", room=room, members=members)
        for body in bodies:
            site.ok("publish", "fay", room=room, body=body)
    site.settle("filter.shared", "filter.own")

    def found(query=None, **filters):
        return [it["body"] for it in site.service.hits(site.token("gil"), query, limit=2, **filters)]

    assert found(users=["fay"]) == found(" ", users=["fay"]) == bodies[::-1]
    assert found(has_attachments=True) == [file]
    assert found(rooms=["filter.shared"], exclude="mark*", order="oldest") == bodies
    assert found(rooms=["filter.own"]) == []
    assert found(since_time=0).count(file) == 1


def test_each_excluded_word_or_phrase_leaves_a_message_out(site):
    texts = ["deploy staging", "deploy dry run", "deployed, run dry"]
    site.ok("room_open", room="excluded")
    for text in texts:
        site.say("ada", "excluded", text)
    site.settle("excluded")

    assert site.service.texts(site.token("ada"), "deploy", exclude='staging "dry run"') == texts[2:]
    assert site.service.texts(site.token("ada"), "deploy -staging") == texts[:1]


def test_a_bad_request_gets_a_numbered_error_and_is_not_logged(site):
    token, good = site.token("ada"), {"query": "unlogged"}
    for arguments, status, code, member in [
        ((None, good), 401, 10005, None),
        (("unlogged", good), 401, 10005, None),
        ((site.token("ada", iat=1, exp=2), good), 401, 10014, None),
        ((token, b""), 400, 10001, None),
        ((token, b'{"query":"\xff"}'), 400, 10001, None),
        ((token, b'{"query":"\\ud800"}'), 400, 10001, None),
        ((token, b'{"query":' + b"[" * 9999), 400, 10001, None),
        ((token, ["unlogged"]), 400, 10001, None),
        ((token, {}), 400, 10001, "query"),
        ((token, {"exclude": "unlogged"}), 400, 10001, "query"),
        ((token, good | {"rooms": ["a"] * 101}), 400, 10001, "rooms"),
        ((token, good | {"cursor": "unlogged"}), 400, 10001, "cursor"),
        ((token, good | {"since_time": 2, "until_time": 2}), 400, 14007, None),
        ((token, b" " * 65537), 413, 11001, None),
        ((token, good, {}, "PUT"), 405, 10010, None),
        ((token, good, {}, "POST", "/v1/search?as=bob"), 400, 10012, None),
        ((token, b"", {}, "POST", "/search"), 404, 10009, None),
    ]:
        found, reply, _ = post(site.service.port, *arguments)
        assert (found, reply["error"]["code"], reply["error"].get("member")) == (status, code, member)
        assert reply["error"].keys() >= {"name", "temporary", "message", "action"}
    for query in ['"unlogged', "unlogged:(a OR -b)^2 ~/[", "unlogged\0\u202e\U0010ffff**", "unlogged" * 128]:
        assert site.service.page(token, query, users=["", "\0" * 999]) == {"hits": []}
    assert "unlogged" not in site.service.log.read_text()


def test_results_equal_a_scan_of_history_after_random_operations_and_kills(tmp_path):
    with Searched(tmp_path) as site:
        workload, hits = Workload(site.begin(), seed=1), 0
        for _ in range(2):
            for _ in range(120):
                workload.step()
            hits += workload.compare()
        assert hits > 100
