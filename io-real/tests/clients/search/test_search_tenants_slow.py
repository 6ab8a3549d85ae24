"""Search with several tenants: their shares, a shard that is down, and a new tenant."""

import http.server
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from searches import Searched, Service, command, post
from servers import PATIENCE, wait_until


def test_slow_searches_of_one_tenant_leave_the_edge_to_another(tmp_path):
    held = []
    release = threading.Event()

    class SlowService(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            if b"slow" in self.rfile.read(int(self.headers["Content-Length"])):
                held.append(self)
                release.wait(PATIENCE)
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(b'{"hits":[]}')

    with Searched(tmp_path) as site, ThreadPoolExecutor(40) as pool:
        server = site.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", site.service.port), SlowService))
        server.socket.listen(64)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        site.callback(server.shutdown)
        port = site.start()["a"].port
        site.ok("whoami")

        slow = [pool.submit(post, port, site.token(f"user{it}"), {"query": "slow"}) for it in range(40)]
        wait_until("the tenant has its share", lambda: len(held) >= 16)
        assert post(port, site.token("ada", "acme"), {"query": "quick"})[0] == 200
        assert len(held) == 16

        release.set()
        assert {it.result()[0] for it in slow} == {200}


def test_a_shard_that_is_down_gives_partial_results(tmp_path):
    with Searched(tmp_path, flags=["--shards", 2]) as site:
        service = site.begin().service
        rooms = site.rooms_by_shard()
        for room in rooms.values():
            site.ok("room_open", room=room)
            # More hits than the service's connection has slots for reads.
            for _ in range(20):
                site.say("ada", room, "tiger")
        site.settle(*rooms.values())
        tokens = [site.token("ada"), site.token("stranger"), site.token("backend", server=True)]

        def expect(count, partial, **fields):
            def is_right(token):
                status, page, _ = post(site["a"].port, token, {"query": "tiger", "limit": 100, **fields})
                return status == 200 and (len(page["hits"]), page.get("partial")) == (count, partial)

            wait_until(f"each token finds {count} hits", lambda: all(map(is_right, tokens)))

        expect(40, None)
        site.stop("a")
        (file,) = site.shard_files("a", 2)
        file.rename(tmp_path / "away")
        site.resume("a")
        expect(20, True)
        expect(20, True, rooms=list(rooms.values()))
        expect(20, None, rooms=[rooms[1]])
        expect(0, True, rooms=[rooms[2]])
        assert service.metric("search_partial_results_total") >= 9

        service.kill()
        shutil.rmtree(service.folder / "data")
        service.spawn()
        expect(20, True)

        site.stop("a")
        (tmp_path / "away").rename(file)
        site.resume("a")
        expect(40, None)


def test_a_search_does_not_wait_if_all_shards_are_down(tmp_path):
    with Searched(tmp_path, names="abc") as site:
        site.begin().ok("room_open", room="team")
        site.settle("team")
        site.kill("bc")

        def is_refused(token):
            status, reply, _ = post(site.service.port, token, {"query": "mark1"})
            return status == 503 and "12003" in reply["error"]["message"]

        tokens = [site.token("ada"), site.token("backend", server=True)]
        wait_until("the searches fail with the edge's error", lambda: all(map(is_refused, tokens)))


def test_one_command_adds_a_tenant_to_the_running_service(tmp_path):
    with Searched(tmp_path, flags=["--shards", 1]) as site:
        service = site.begin().service
        site.ctl("tenant", "create", "apex", "--yes")
        token = site["a"].mint("ada", "--tenant", "apex")
        site.call("a", "room_open", token, room="team")
        site.call("a", "publish", token, room="team", body="tiger")
        assert post(service.port, token, {"query": "tiger"})[0] == 501

        add = ["add", "apex", "--config", service.config, "--key"]
        before = service.config.read_text()
        assert "10005" in command(*add, service.folder / "default.key", code=1)
        assert service.config.read_text() == before

        key = site.folder / "operator/apex.token.key"
        command(*add, key)
        wait_until("the tenant is loaded", lambda: "reloaded" in service.log.read_text())
        assert service.texts(token, "tiger") == ["tiger"]
        assert (service.folder / "apex.key").stat().st_mode & 0o777 == 0o600
        assert "already" in command(*add, key, code=1)


def test_idle_tenants_have_no_threads(tmp_path, dev):
    service = Service(tmp_path / "search")
    service.init("--dev", f"--edge=ws://127.0.0.1:{dev().port}")
    tables = "".join(f'[tenants.t{it}]\ntoken_file = "default.token"\n' for it in range(20))
    service.edit("[tenants.default]", tables + "[tenants.default]")

    with service.spawn():
        service.wait()
        threads = Path(f"/proc/{service.process.pid}/task")
        wait_until("the threads have stopped", lambda: len(list(threads.iterdir())) < 20)
