"""The change stream over REST: its links, and the ends of a request that waits."""

import concurrent.futures

import pytest

from servers import wait_until
from transports import Rest


@pytest.fixture
def node(serve):
    node = serve()
    backend = Rest(node, node.mint("backend", "--server"))
    wait_until("the stream works", lambda: backend.request("GET", "/changes")[0] == 200)
    return node


def test_links_lead_through_the_rooms_of_the_cap(node):
    backend = Rest(node, node.mint("backend", "--server"))
    for room in ["a.1", "b", "a.2"]:
        backend("POST", "/rooms", {"room": room})
    reader, query, rooms = Rest(node, node.mint("search", "--server", "--cap", "a.*=read")), "?limit=1", []
    while query:
        _, headers, page = reader.request("GET", "/changes" + query)
        rooms.append([item["room"] for item in page["items"]])
        query = headers.get("link", "").partition(">")[0][1:]
    assert rooms == [["a.1"], ["a.2"]]


def test_a_request_that_waits_gets_nothing_after_its_token_is_revoked(node):
    backend, reader = (Rest(node, node.mint(name, "--server")) for name in ["backend", "search"])
    path = f"/changes?wait_ms=20000&after={backend('GET', '/changes?after=now')['cursor']}"
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(reader.request, "GET", path)
        assert backend("GET", "/changes?wait_ms=300")["items"] == []
        assert not waiting.done()
        backend("POST", "/revocations", {"user": "search"})
        backend("POST", "/rooms", {"room": "secret"})
        assert waiting.result()[2]["error"]["name"] == "token_revoked"
    assert [item["room"] for item in backend("GET", path)["items"]] == ["secret"]
