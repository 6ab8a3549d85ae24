"""The manual's generated clients. Each creates a room, publishes, replies, and reads the thread and the inbox."""

import os
import platform
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from servers import ROOT, Dev, Nginx
from transports import Rest

# It includes downloads and compilation.
TIMEOUT = 900
CHIP = {"aarch64": "aarch_64"}.get(platform.machine(), platform.machine())
MAVEN = "mvn --batch-mode --quiet"
DEPENDENCY = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0"
TOOLS = [
    "org.openapitools:openapi-generator-cli:7.27.0",
    f"com.google.protobuf:protoc:4.37.1:exe:linux-{CHIP}",
    f"io.grpc:protoc-gen-grpc-java:1.86.0:exe:linux-{CHIP}",
]
# For each language, in the manual's order: what precedes the generator, and what builds and runs the program.
STEPS = {
    "python": (
        "python -m pip install --quiet --target lib -r requirements.txt",
        "PYTHONPATH=client:lib python use_$API.py",
    ),
    "go": ("GOBIN=$PWD/bin go install tool", "go run ./$API"),
    "typescript": (
        "npm ci --ignore-scripts --silent",
        "tsc --strict --module nodenext --types node --skipLibCheck $API.ts && node $API.js",
    ),
    "java": (
        "",
        # OpenAPI Generator writes a project of its own.
        (
            f"[ -e client/pom.xml ] || cp pom.xml client\n"
            f"{MAVEN} -f client {DEPENDENCY}:copy-dependencies -DoutputDirectory=$PWD/lib >&2\n"
            "javac -cp 'lib/*' -d classes $(find client -name '*.java' -not -path '*/test/*') ${API^}.java\n"
            "java -cp 'classes:lib/*' ${API^}"
        ),
    ),
}


def shell(script: str, folder: Path, **variables: str) -> str:
    command = ["bash", "-e", "-c", script]
    return subprocess.check_output(command, cwd=folder, env=os.environ | variables, text=True, timeout=TIMEOUT)


@pytest.fixture(scope="module")
def tools(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("tools")
    shell("source .ci/require; require javac default-jdk-headless; require mvn maven", ROOT)
    for artifact in TOOLS:
        shell(f"{MAVEN} {DEPENDENCY}:copy -Dartifact={artifact} -DoutputDirectory={folder} >&2", folder)
    (folder / "openapi-generator-cli").write_text(f'#!/bin/sh\nexec java -jar {folder}/*.jar "$@"\n')
    shell("mv protoc-gen-*.exe protoc-gen-grpc-java; mv protoc-*.exe protoc; chmod +x *", folder)
    return folder


@pytest.mark.parametrize("language", STEPS)
@pytest.mark.parametrize("api", ["rest", "grpc"])
def test_a_generated_client_replies_in_a_thread(
    dev: Callable[..., Dev], nginx: Callable[..., Nginx], tools: Path, tmp_path: Path, api: str, language: str
) -> None:
    node, project = dev(), shutil.copytree(Path(__file__).with_name(language), tmp_path / "project")
    (project / "proto").symlink_to(ROOT / "proto")
    (project / "client").mkdir()
    commands = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/clients/generated.md").read_text(), re.DOTALL)
    generate = commands[api == "grpc"].splitlines()[list(STEPS).index(language)]
    paths = [tools, project / "bin", project / "node_modules/.bin", Path(sys.executable).parent, os.environ["PATH"]]
    variables = {"PATH": ":".join(map(str, paths)), "API": api, "EDGE": f"127.0.0.1:{node.port}"}
    url, (prepare, run) = f"http://127.0.0.1:{nginx(node.port).port}/chat", STEPS[language]
    shell(f"{prepare}\n{generate}", project, URL=url, **variables)
    if api == "rest":
        # The programs set no address, so it must have come from the document.
        shell(f'grep --recursive --quiet "[\\"\']{url}[\\"\']" client', project)
    assert shell(run, project, **variables).split() == ["3", "2", "team"]
    question, answer = Rest(node, "demo:bob")("GET", "/rooms/team/messages")["messages"][1:]
    assert [question["body"], answer["body"], answer["parent"]] == [{"text": "question"}, "answer", question["seq"]]
