import contextlib
import functools
from pathlib import Path

import pytest

import manual
import servers
import stores
from issuers import KeySetServer
from model_store import ModelStore
from receiver import Receiver


def pytest_itemcollected(item):
    if item.path.stem.endswith("_slow"):
        item.add_marker("slow")


@pytest.fixture(scope="session")
def seaweed(tmp_path_factory):
    """It takes seconds to start, so the tests share it, each with its own prefix."""
    with stores.Seaweed(tmp_path_factory.mktemp("seaweed")) as store:
        yield store


@pytest.fixture
def model_store():
    with ModelStore() as store:
        yield store


def starter(kind):
    """A fixture that starts processes of this kind, and ends them with the test."""

    @pytest.fixture
    def fixture(tmp_path):
        with contextlib.ExitStack() as stack:
            start = functools.partial(kind, tmp_path)
            yield lambda *arguments, **options: stack.enter_context(start(*arguments, **options))

    return fixture


cluster, receiver = starter(servers.Cluster), starter(Receiver)
dev, serve, nginx = starter(servers.Dev), starter(servers.Node), starter(servers.Nginx)
issuer, redis = starter(lambda _folder, *arguments: KeySetServer(*arguments)), starter(servers.Redis)


@pytest.fixture(scope="session")
def sdk_modules(tmp_path_factory: pytest.TempPathFactory) -> Path:
    modules = tmp_path_factory.mktemp("modules")
    manual.build_sdk(modules)
    return modules


@pytest.fixture
def project(tmp_path: Path, sdk_modules: Path) -> Path:
    """An empty project in which the TypeScript SDK is installed."""
    folder = tmp_path / "project"
    folder.mkdir()
    (folder / "node_modules").symlink_to(sdk_modules)
    return folder
