"""Attachments in a real SeaweedFS, and in the folder of `dev`."""

import base64
import json
import subprocess

import pytest

from clients import Chat, curl, node_script
from model_store import ModelStore
from operated import Site, tigerchat
from servers import BINARY, PATIENCE, free_ports, wait_until
from stores import SECRET, describe, put, transfer

PNG = base64.b64decode(
    "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mP8z8DwHwAFBQIAX8jx0gAAAABJRU5ErkJggg=="
)
PAGE = b"<script>document.title = 'ran'</script>"


def ok(chat, method, **members):
    reply = wait_until(f"{method} is answered", lambda: settled(chat.call(method, **members)))
    assert method in reply, reply
    return reply[method]


def settled(reply):
    return not reply.get("error", {}).get("temporary") and reply


def refusal(chat, method, **members):
    return wait_until(f"{method} is answered", lambda: settled(chat.call(method, **members)))["error"]


def send(chat, room, data=PNG, content_type="image/png"):
    """Returns the attachment and its message."""
    grant = ok(chat, "upload", room=room, **describe(data, content_type))
    assert put(grant, data) == 200
    attachment = grant["attachment"]
    body = {"attachments": [{"id": attachment}]}
    return attachment, ok(chat, "publish", room=room, body=body, attachments=[attachment])["seq"]


def site_with(folder, bucket, settings="", tables="", names="a", flags=()):
    site = Site(folder, names, flags=flags)
    for node in site.nodes.values():
        bucket.configure(node, settings)
    site.edit_all(lambda text: text + tables)
    return site


def chat_of(site, user, *flags, node="a"):
    return site.chat(node, token=site["a"].mint(user, *flags))


@pytest.fixture(params=["seaweed", "dev"])
def connect(request, tmp_path, dev):
    """Connects a user to a cluster with either kind of store."""
    if request.param == "dev":
        port = dev().port
        yield lambda user: Chat(f"ws://127.0.0.1:{port}/v1/ws", f"demo:{user}")
        return
    bucket = request.getfixturevalue("seaweed").bucket()
    with site_with(tmp_path / "site", bucket, f'public_endpoint = "http://localhost:{bucket.store.port}"') as site:
        site.start()
        yield lambda user: chat_of(site, user)


def test_a_file_reaches_the_members_of_its_room_as_a_download(connect):
    ada, bob, eve = map(connect, ["ada", "bob", "eve"])
    for room in ("team", "other"):
        ok(ada, "room_create", room=room, members=["bob"])
    grant = ok(ada, "upload", room="team", **describe(PNG))
    assert put(grant, PNG + b"!") >= 400
    # SeaweedFS ignores the signed digest.
    assert put(grant, PNG[::-1]) >= 400 or "X-Amz-Signature" in grant["url"]
    assert put(grant, PNG) == 200
    named = {"body": 1, "attachments": [grant["attachment"]]}
    assert refusal(ada, "publish", room="other", **named)["code"] == 13024
    assert refusal(bob, "publish", room="team", **named)["code"] == 13024
    seq = ok(ada, "publish", room="team", **named)["seq"]

    asked = {"room": "team", "attachment": grant["attachment"]}
    url = ok(bob, "download", **asked, name='虎"\r\nSet-Cookie: a=b; ../.png')["url"]
    status, headers, body = transfer(url)
    assert (status, headers["content-type"], headers["set-cookie"], body) == (200, "image/png", None, PNG)
    assert headers["content-disposition"] == (
        "attachment; filename*=UTF-8''%E8%99%8E%22__Set-Cookie%3A%20a%3Db%3B%20.._.png"
    )
    assert transfer(url, PAGE)[0] == 403
    assert refusal(eve, "download", **asked)["name"] in ("not_member", "room_unknown")
    assert refusal(ada, "download", **asked | {"room": "other"})["code"] == 13024
    ok(ada, "member_remove", room="team", user="bob")
    assert "url" not in json.dumps(refusal(bob, "download", **asked, consistency="linearizable"))

    ok(ada, "erase", room="team", seq=seq)
    assert refusal(ada, "download", **asked)["code"] == 13024
    wait_until("the object is gone", lambda: transfer(url)[0] == 404)

    for content_type in ("text/html", "image/svg+xml"):
        attachment, _ = send(ada, "team", PAGE, content_type)
        headers = transfer(ok(ada, "download", room="team", attachment=attachment)["url"])[1]
        assert (headers["content-type"], headers["content-disposition"]) == ("application/octet-stream", "attachment")
    assert transfer(ok(ada, "download", room="team", attachment=send(ada, "team", b"")[0])["url"])[::2] == (200, b"")


def test_the_store_copies_a_forwarded_file_which_ends_with_its_own_message(connect):
    ada, bob = map(connect, ["ada", "bob"])
    ok(ada, "room_create", room="team", members=["bob"])
    ok(bob, "room_create", room="own")
    original, first = send(ada, "team")
    grant = ok(bob, "forward", room="own", from_room="team", attachment=original)
    assert put(grant, b"") == 200
    second = ok(bob, "publish", room="own", body=1, attachments=[grant["attachment"]])["seq"]

    original_url = ok(ada, "download", room="team", attachment=original)["url"]
    ok(ada, "erase", room="team", seq=first)
    wait_until("the original is gone", lambda: transfer(original_url)[0] == 404)
    url = ok(bob, "download", room="own", attachment=grant["attachment"], lifetime=3600)["url"]
    status, headers, body = transfer(url)
    assert (status, headers["content-type"], body) == (200, "image/png", PNG)
    assert "X-Amz-Signature" not in url or headers["cache-control"] == "private, max-age=3600, immutable"

    ok(bob, "attachment_remove", room="own", seq=second, attachment=grant["attachment"])
    wait_until("the copy is gone", lambda: transfer(url)[0] == 404)


def test_chromium_uploads_and_shows_an_image_but_runs_no_file(connect):
    ada = connect("ada")
    ok(ada, "room_open", room="r")
    grant = ok(ada, "upload", room="r", **describe(PNG))
    ok(ada, "publish", room="r", body=1, attachments=[grant["attachment"]])
    image = ok(ada, "download", room="r", attachment=grant["attachment"])["url"]
    page = ok(ada, "download", room="r", attachment=send(ada, "r", PAGE, "text/html")[0], name="ü.html")["url"]
    seen = node_script("attachments/files.js", grant=grant, bytes=list(PNG), image=image, file=page)
    assert seen == {"status": 200, "width": 1, "read": len(PNG), "saved": "ü.html", "title": "application"}


@pytest.mark.parametrize("names, flags", [("a", []), pytest.param("abc", ["--shards=2"], marks=pytest.mark.slow)])
def test_every_end_removes_the_object_also_if_the_store_was_down(tmp_path, seaweed, names, flags):
    bucket, settings = seaweed.bucket(), 'url_lifetime = "4s"\nkeep_unused = "8s"'
    with site_with(tmp_path, bucket, settings, names=names, flags=flags) as site:
        site.start()
        ada, bob, backend = chat_of(site, "ada"), chat_of(site, "bob"), chat_of(site, "backend", "--server")
        for room in ("erased", "expired", "deleted", "left", "kept"):
            ok(ada, "room_create", room=room, members=["bob"] * (room == "left"))
        unused = ok(ada, "upload", room="kept", **describe(PNG))
        assert put(unused, PNG) == 200
        sent = {room: send(bob if room == "left" else ada, room) for room in ("erased", "expired", "deleted", "left")}
        kept = [send(ada, room)[0] for room in ("erased", "expired")]
        assert bucket.attachments() >= {*kept, *(attachment for attachment, _ in sent.values())}

        nowhere = f"http://127.0.0.1:{free_ports(1, offset=4601)}"
        site.edit_all(lambda text: text.replace(seaweed.url, nowhere))
        ok(ada, "erase", room="erased", seq=sent["erased"][1])
        site.ctl("retention", "set", "--room", "expired", "--messages", 1, "--yes")
        ok(backend, "room_delete", room="deleted")
        ok(backend, "user_delete", user="bob", erase=True)
        wait_until(
            "removals fail", lambda: sum(it.metric("attachment_removals_failed_total") for it in site.nodes.values())
        )
        wait_until("the status says so", lambda: "18018 store_failed" in json.dumps(site.status()))
        assert site["a"].metric("attachment_store_failing") == 1
        assert bucket.attachments() >= {attachment for attachment, _ in sent.values()}
        for name in names:
            site.stop(name, 9)

        site.edit_all(lambda text: text.replace(nowhere, seaweed.url))
        site.start()
        wait_until("only the served objects are left", lambda: bucket.attachments() == set(kept))
        wait_until("only they count", lambda: site["a"].metric("attachment_bytes") == 2 * len(PNG))
        assert put(unused, PNG) == 403
        assert (
            refusal(chat_of(site, "ada"), "publish", room="kept", body=1, attachments=[unused["attachment"]])["code"]
            == 13024
        )
        assert not any(secret in site["a"].log.read_text() for secret in (SECRET, "X-Amz"))


def test_each_tenant_has_its_limits_and_a_refusal_names_them(tmp_path, seaweed):
    limits = 'attachment_size = "1KiB"\nattachment_types = ["image/*"]\nattachment_bytes = 3000\n'
    tables = f'\n[tenants.small]\nid = 2\ntokens_file = "tokens-2"\n{limits}attachment_user_bytes = "2 kB"\n'
    with site_with(tmp_path, seaweed.bucket(), tables=tables) as site:
        (file := site["a"].folder / "tokens-2").touch(0o600)
        tokens = [tigerchat("token", user, "--append-to", file).split()[1] for user in ("ada", "bob")]
        ada, bob = (site.start().chat("a", token=tokens[0]), site.chat("a", token=tokens[1]))
        other = chat_of(site, "ada")
        for chat in (ada, bob, other):
            ok(chat, "room_open", room="r")

        def refused(chat, size, content_type="image/png"):
            error = refusal(chat, "upload", room="r", **describe(bytes(size), content_type))
            return error["message"].split("`")[1], error["limit"]

        assert refused(ada, 1025) == ("attachment_size", "1024")
        assert refused(ada, 1, "text/plain") == ("attachment_types", "image/*")
        (attachment, seq), _, _ = [send(chat, "r", bytes(1000)) for chat in (ada, ada, bob)]
        assert refused(bob, 1) == ("attachment_bytes", "3000")
        assert refusal(other, "download", room="r", attachment=attachment)["code"] == 13024
        send(other, "r", bytes(5000), "text/plain")
        site.edit_all(lambda text: text.replace("= 3000", "= 9000"))
        assert refused(ada, 1) == ("attachment_user_total", "2000")
        path = site["a"].folder / "tigerchat.toml"
        path.write_text(path.read_text().replace("/files", "/file"))
        assert "to change it, restart the node" in site["a"].reload()
        ok(ada, "erase", room="r", seq=seq)
        wait_until("she has space again", lambda: "upload" in ada.call("upload", room="r", **describe(bytes(1000))))


def test_chat_works_without_a_store_and_without_search(serve):
    node = serve()
    ada = Chat(f"ws://127.0.0.1:{node.port}/v1/ws")
    assert "attachments" not in ok(ada, "connect", token=node.tokens["ada"])["features"]
    ok(ada, "room_open", room="r")
    assert "[attachments]" in refusal(ada, "upload", room="r", **describe(PNG))["message"]
    assert ok(ada, "publish", room="r", body=1, attachments=[])["seq"]


def test_a_search_service_that_cannot_search_is_in_the_status(tmp_path):
    with ModelStore() as service, Site(tmp_path, "a", settings={"search.url": service.url}) as site:
        service.answer = lambda *_: (503, {"Content-Type": "application/json"}, b'{"error":{"code":18019}}')
        url, token = f"http://127.0.0.1:{site.start()['a'].port}/v1/search", site["a"].mint("ada")
        assert json.loads(curl("--json", '{"query":"a"}', "--oauth2-bearer", token, url))["error"]["code"] == 18019
        wait_until("the status says so", lambda: "found it unavailable" in json.dumps(site.status()))


def test_a_search_service_that_is_down_is_an_error_and_in_the_status(tmp_path):
    nowhere = f"http://127.0.0.1:{free_ports(1, offset=4601)}"
    with Site(tmp_path, "a", settings={"search.url": nowhere}) as site:
        url, token = f"http://127.0.0.1:{site.start()['a'].port}/v1/search", site["a"].mint("ada")
        assert json.loads(curl("--json", '{"query":"a"}', url))["error"]["name"] == "unauthenticated"
        assert json.loads(curl("--json", '{"query":"a"}', "--oauth2-bearer", token, url))["error"]["code"] == 18019
        wait_until("the status says so", lambda: "did not reach the search service" in json.dumps(site.status()))


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("s3://", "", "attachments.location: expected `s3://BUCKET`"),
        ("location", "# location", "needs attachments.location"),
        ("\nendpoint", "\n# endpoint", "needs attachments.endpoint"),
        ('endpoint = "http://127.0.0.1', 'endpoint = "http://store.invalid', "attachments.allow_http"),
        ('file = "s3"', 'file = "tokens"', "18017 store_settings_invalid"),
        ('sweep_every = "200ms"', 'keep_unused = "9m"', "at least twice"),
        ('sweep_every = "200ms"', '[tenants.b]\nid = 2\nattachment_size = "25M"', "expected a size"),
    ],
)
def test_a_wrong_setting_is_named(tmp_path, seaweed, old, new, expected):
    with site_with(tmp_path, seaweed.bucket()) as site:
        path = site["a"].folder / "tigerchat.toml"
        path.write_text(path.read_text().replace(old, new))
        done = subprocess.run(
            [BINARY, "check-config", "--config", path], capture_output=True, text=True, timeout=PATIENCE, check=False
        )
        assert done.returncode != 0 and expected in done.stderr, done.stderr
