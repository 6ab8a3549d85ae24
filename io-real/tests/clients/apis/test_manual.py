"""The examples in the manual's pages on the server APIs."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from servers import PATIENCE, ROOT, free_ports, wait_until
from transports import Rest


def blocks(page, language, **ports):
    """The page's examples, with each port that is named as `_7878` replaced."""
    text = (ROOT / "docs/clients" / page).read_text()
    for usual, port in ports.items():
        text = text.replace(usual[1:], str(port))
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)


def run(command, folder, **variables):
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    variables = {**os.environ, "PATH": path, "no_proxy": "localhost,127.0.0.1", **variables}
    done = subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def shell(scripts, folder):
    return run(
        ["bash", "-e", "-c", 'curl() { command curl --fail --silent --show-error "$@"; }\n' + "".join(scripts)], folder
    )


@pytest.mark.parametrize(
    ("page", "expected"),
    [("rest.md", ['"duplicate":false', 'rel="next"', '{"failed":0,']), ("sse.md", ['"body":{"text":"hi"}'])],
)
def test_the_examples_with_curl(dev, tmp_path, page, expected):
    node = dev()
    scripts = blocks(page, "sh", _7878=node.port)
    printed = shell(scripts, tmp_path)
    assert [text for text in expected if text not in printed] == [], printed


def test_the_examples_of_grpc(dev, tmp_path):
    port = dev().port
    shutil.copytree(ROOT / "proto", tmp_path / "proto", ignore=shutil.ignore_patterns("generator"))
    printed = shell(blocks("grpc.md", "sh", _7878=port), tmp_path)
    assert all(text in printed for text in ("tigerchat.v1.Chat.Subscribe", "SERVING", '"seq": "1"')), printed
    printed = [run(["python", "-c", script], tmp_path) for script in blocks("grpc.md", "python", _7878=port)]
    assert printed == ['ada {"text":"hello"}\n', "3\n"]


def test_the_example_of_http3(serve):
    node = serve()
    node.process.kill()
    node.process.wait()
    node.configure(*blocks("http3.md", "toml"))
    node.start()
    variables = {"HOST": "127.0.0.1", "PORT": str(node.port), "TOKEN": node.tokens["ada"]}
    assert run(["python", "-c", *blocks("http3.md", "python")], node.ca.parent, **variables).startswith(
        '{"user":"ada",'
    )


def test_the_example_of_webhooks(serve):
    node, port = serve(), free_ports(1, offset=5)
    shell(blocks("webhooks.md", "sh"), node.folder)
    node.configure(*blocks("webhooks.md", "toml", _8080=port))
    assert "reloaded" in node.reload()
    output, command = node.folder / "output", [sys.executable, "-c", *blocks("webhooks.md", "python", _8080=port)]
    with output.open("w") as file, subprocess.Popen(command, cwd=node.folder, stdout=file) as receiver:
        try:
            ada = Rest(node, node.tokens["ada"])
            ada("POST", "/rooms", {"room": "team", "members": ["bob"]})
            ada.publish("team", "hi", "key")
            wait_until("it is notified", lambda: output.read_text() == "notify ['bob'] of hi\n")
        finally:
            receiver.kill()
