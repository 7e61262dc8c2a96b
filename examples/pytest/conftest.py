"""pytest fixtures for etcd-node: a fresh etcd with manual time for each test. Copy this file."""

import json
import os
import shlex
import subprocess

import pytest
import requests


class Handle:
    """A store, cluster, member, link, fault or hold. Its fields are those of the last response."""

    def __init__(self, send, fields):
        self._send = send
        self.__dict__.update(fields)

    def call(self, operation, **fields):
        """For example: store.call("advance", duration="61s")."""
        return Handle(self._send, self._send("POST", f"{self.path}/{operation}", fields))

    def refresh(self):
        return Handle(self._send, self._send("GET", self.path))


@pytest.fixture(scope="session")
def etcd_env():
    """The variables of `etcd-node run --control -- pytest`, or of a server started here."""
    if "ETCD_CONTROL_URL" in os.environ:
        yield os.environ
        return
    program = shlex.split(os.environ.get("ETCD_NODE_CMD", "npx --no -- etcd-node"))
    # The server stops when its stdin is closed, which also happens if pytest is killed.
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([*program, "serve", "--control"], **pipes) as server:
        yield json.loads(server.stdout.readline() or pytest.fail("etcd-node did not start"))


@pytest.fixture(scope="session")
def etcd_send(etcd_env):
    with requests.Session() as session:
        session.trust_env = False  # Keeps the token away from proxies.
        session.headers["Authorization"] = f"Bearer {etcd_env['ETCD_CONTROL_TOKEN']}"

        def send(method, path, fields=None):
            url = etcd_env["ETCD_CONTROL_URL"] + path
            response = session.request(method, url, json=fields, timeout=310)
            if not response.ok:
                raise RuntimeError(f"{method} {path}: {response.json()['error']}")
            return response.json()

        yield send


def fresh(send, path, **options):
    handle = Handle(send, send("POST", path, {"time": "manual", **options}))
    yield handle
    # pytest shows what a fixture prints only if the test has failed.
    print(f"The end of etcd's call log:\n{handle.call('callLog', last=50).log['text']}")
    unhit = [fault["cause"] for fault in send("DELETE", handle.path)["unhitFaults"]]
    if unhit:
        pytest.fail(f"these faults were never hit, so they tested nothing: {unhit}")


@pytest.fixture
def store(etcd_send):
    yield from fresh(etcd_send, "/stores")


@pytest.fixture
def cluster(etcd_send):
    yield from fresh(etcd_send, "/clusters", size=3)
