"""The examples in the manual's pages for clients."""

import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from manual import FEATURE_PAGES, Example, run, shell, tsc
from servers import BINARY, ROOT, Cluster, Dev, free_ports, wait_until
from transports import Rest

# The pages whose example needs more than `tigerchat dev`, and the files that run them.
OTHER_SETUPS = {
    "encryption.md": "sdk/e2ee/js/test/package.test.js",
    "global-rooms.md": "io-real/tests/clients/relay/test_relay_commands.py",
    "http3.md": "io-real/tests/clients/apis/test_manual.py",
    "matrix.md": "io-real/tests/clients/matrix/test_bridge.py",
    "receipts.md": "io-real/tests/clients/apis/test_manual.py",
    "search.md": "io-real/tests/clients/search/test_search_setup.py",
}
ECHO = "```sh\necho $WORDS\n```\n\n```text\none ... three\n```\n"


def blocks(page, language, **ports):
    """The page's examples, with each port that is named as `_7878` replaced."""
    text = (ROOT / "docs/clients" / page).read_text()
    for usual, port in ports.items():
        text = text.replace(usual[1:], str(port))
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)


@pytest.mark.parametrize("page", [page for page in FEATURE_PAGES if page not in OTHER_SETUPS])
def test_the_opening_example_prints_what_its_page_shows(
    page: str, dev: Callable[..., Dev], project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # `dev` writes its keys and secrets to the current folder.
    monkeypatch.chdir(project)
    receiver = {"8080": free_ports(1, offset=5)}
    node = dev(*Example.of(page, receiver).dev_flags())

    Example.of(page, receiver | {"7878": node.port, "7879": node.line_port}).check(project)


@pytest.mark.parametrize("page", OTHER_SETUPS)
def test_a_page_with_another_setup_has_an_example_and_a_test(page: str) -> None:
    assert Example.of(page).output.strip()
    assert re.search(rf'(Example.of\("|docs/clients/){page}', (ROOT / OTHER_SETUPS[page]).read_text())


def test_the_opening_examples_are_strict_typescript(project: Path) -> None:
    for page in FEATURE_PAGES:
        example = Example.of(page)
        # sdk/e2ee/check has the types of its package, and checks that page.
        if example.language == "ts" and page != "encryption.md":
            (project / page).with_suffix(".mts").write_text(example.code)

    flags = (
        "--strict --noUncheckedIndexedAccess --noUnusedLocals --noEmit --skipLibCheck --module nodenext --types node"
    )
    tsc(project, *flags.split(), *(path.name for path in project.glob("*.mts")))


@pytest.mark.parametrize("text", ["Only rules.", "```sh\ntrue\n```\n", f"## Later\n{ECHO}", f"```toml\n```\n{ECHO}"])
def test_a_page_that_does_not_open_with_an_example_fails(text: str) -> None:
    with pytest.raises(AssertionError, match="before the first section"):
        Example.parse(f"# Title\n{text}")


@pytest.mark.parametrize("printed", ["", "one two", "three two one", "one two three four"])
def test_an_example_that_prints_something_else_fails(printed: str, tmp_path: Path) -> None:
    Example.parse(ECHO).check(tmp_path, WORDS="one two three")
    with pytest.raises(AssertionError, match="found:"):
        Example.parse(ECHO).check(tmp_path, WORDS=printed)


def test_the_example_of_receipts_saves_a_valid_receipt(cluster: Callable[..., Cluster], project: Path) -> None:
    node = cluster().nodes[0]
    Example.of("receipts.md").check(project, URL=f"http://127.0.0.1:{node.port}", TOKEN=node.mint("ada"))
    run([BINARY, "verify", "receipt.json", "--config", node.ca.with_name("tigerchat.toml")], project)


def test_the_examples_of_rest(dev, tmp_path):
    printed = shell(blocks("rest.md", "sh", _7878=dev().port), tmp_path)
    expected = ['"duplicate":false', 'rel="next"', '{"failed":0,']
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
    Example.of("http3.md").check(node.ca.parent, **variables)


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
