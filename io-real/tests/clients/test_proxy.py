"""An edge behind nginx, under a path prefix."""

import pytest

from clients import Chat, node_script, rpc

ONE_A_SECOND = {"limits.address_commands_per_second": 1, "limits.address_commands_burst": 2}


@pytest.mark.parametrize("strips_prefix", [True, False])
def test_websockets_and_requests_pass(serve, nginx, strips_prefix):
    node = serve({} if strips_prefix else {"http.path_prefix": "/chat/"})
    base = f"127.0.0.1:{nginx(node.port, strips_prefix).port}/chat"
    ada = Chat(f"ws://{base}/v1/ws", node.tokens["ada"]).join("r")
    assert rpc(f"http://{base}", node.tokens["bob"], {"publish": {"room": "r", "body": "hi"}})[0] == 200
    assert ada.push("event")["author"] == "bob"
    assert node_script("ws_client.js", url=f"ws://{base}/v1/ws", token=node.tokens["ada"])["code"] == 4321


def test_limits_follow_the_client_address_that_a_trusted_proxy_reports(serve, nginx):
    node = serve({"http.trusted_proxies": "127.0.0.1", **ONE_A_SECOND})
    proxied = f"http://127.0.0.1:{nginx(node.port).port}/chat"

    def status(url, source, claimed):
        flags = ["--interface", source, "--header", f"X-Forwarded-For: 192.0.2.{claimed}"]
        return rpc(url, node.tokens["ada"], {"whoami": {}}, *flags)[0]

    # Neither through the proxy nor past it does a client escape its limit by claiming other addresses.
    for url, source, neighbor in [
        (proxied, "127.0.0.2", "127.0.0.3"),
        (f"http://127.0.0.1:{node.port}", "127.0.0.4", "127.0.0.5"),
    ]:
        assert 429 in (status(url, source, claimed) for claimed in range(100))
        assert [status(url, neighbor, 0), status(url, neighbor, 0)] == [200, 200]


def test_the_demo_page_works_under_a_prefix_and_names_an_unfit_user_name(dev, nginx):
    seen = node_script("browser.js", demoPage=f"http://127.0.0.1:{nginx(dev().port).port}/chat/#100%")
    assert seen["errors"] == [] and "10005" in seen["notice"]
