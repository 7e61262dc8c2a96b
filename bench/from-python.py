"""What a Python test pays for etcd-node's control API, beside starting Go's etcd. Linux only.

    pip install -r examples/pytest/requirements.txt
    python3 bench/from-python.py --other PATH_OF_ETCD

Times are medians. The exit code is 1 if a target is missed.
"""

import argparse
import contextlib
import json
import os
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from urllib.parse import urlsplit

import etcd3gw
import requests
from etcd3gw.exceptions import Etcd3Exception

PROGRAM = Path(__file__).resolve().parent.parent / "dist/etcd.js"
# Prints the live heap and buffers on SIGUSR2.
PROBE = """data:text/javascript,process.on('SIGUSR2', () => { gc(); gc();
  const { heapUsed, external, rss } = process.memoryUsage();
  console.log(JSON.stringify({ live: heapUsed + external, rss })); })"""
LEAK_BYTES_MAX = 1024  # For each store.


def client_at(port):
    return etcd3gw.client(host="127.0.0.1", port=port, api_path="/v3/", timeout=30)


class Ours:
    def __init__(self, server):
        self.server = server
        env = json.loads(server.stdout.readline())
        self.url = env["ETCD_CONTROL_URL"]
        self.session = requests.Session()
        self.session.trust_env = False
        self.session.headers["Authorization"] = f"Bearer {env['ETCD_CONTROL_TOKEN']}"

    def send(self, method, path, **fields):
        response = self.session.request(method, self.url + path, json=fields, timeout=30)
        assert response.ok, response.text
        return response.json()

    @contextlib.contextmanager
    def store(self):
        store = self.send("POST", "/stores", time="manual")
        client = client_at(urlsplit(store["clientUrls"][0]).port)
        with client.session:
            client.put("ready", "1")
            yield client, lambda name, **fields: self.send("POST", f"{store['path']}/{name}", **fields)
        self.send("DELETE", store["path"])

    def memory(self):
        self.server.send_signal(signal.SIGUSR2)
        files = len(os.listdir(f"/proc/{self.server.pid}/fd"))
        return {**json.loads(self.server.stdout.readline()), "files": files}


@contextlib.contextmanager
def go_etcd(program):
    """Yields a client when its first write has succeeded."""
    with socket.create_server(("127.0.0.1", 0)) as a, socket.create_server(("127.0.0.1", 0)) as b:
        port, peer_port = a.getsockname()[1], b.getsockname()[1]
    url, peer = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{peer_port}"
    flags = [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    flags += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
    command = [program, *flags, f"--initial-cluster=default={peer}"]
    with tempfile.TemporaryDirectory() as directory:
        with subprocess.Popen(command, cwd=directory, stderr=subprocess.DEVNULL) as server:
            try:
                client, deadline = client_at(port), time.monotonic() + 30
                while True:
                    with contextlib.suppress(Etcd3Exception):
                        client.put("ready", "1")
                        break
                    assert server.poll() is None and time.monotonic() < deadline, "etcd did not start"
                    time.sleep(0.005)
                yield client
            finally:
                server.kill()


def lease_test(client, ttl, wait):
    client.put("service", "a", lease=client.lease(ttl=ttl))
    assert client.get("service") == [b"a"]
    wait()
    assert client.get("service") == []


def ours_ms(ours, test):
    """Includes creating and closing the store."""
    began = time.perf_counter()
    with ours.store() as (client, call):
        test(client, call)
    return (time.perf_counter() - began) * 1000


def go_ms(program, test):
    """Includes the start, but not the shutdown."""
    began = time.perf_counter()
    with go_etcd(program) as client:
        test(client)
        return (time.perf_counter() - began) * 1000


def compare(what, ours, go, target):
    mine, other = statistics.median(ours), statistics.median(go)
    print(f"{what}: {mine:.1f} ms ({min(ours):.1f} to {max(ours):.1f}, n={len(ours)});", end=" ")
    print(f"Go's etcd {other:.0f} ms ({min(go):.0f} to {max(go):.0f}, n={len(go)}):", end=" ")
    print(f"1/{other / mine:.0f}, target 1/{target}", flush=True)
    return other / mine >= target


def starts(ours, args):
    mine = [ours_ms(ours, lambda *_: None) for _ in range(10 * args.rounds)]
    go = [go_ms(args.other, lambda _: None) for _ in range(args.rounds)]
    return compare("fresh store and one put", mine, go, 20)


def leases(ours, args):
    def advancing(client, call):
        lease_test(client, args.ttl, lambda: call("advance", duration=f"{args.ttl + 1}s"))

    def waiting(client):
        def wait():
            deadline = time.monotonic() + args.ttl + 30
            while client.get("service") and time.monotonic() < deadline:
                time.sleep(0.05)

        lease_test(client, args.ttl, wait)

    mine = [ours_ms(ours, advancing) for _ in range(args.rounds)]
    return compare(f"expiry of a {args.ttl} s lease", mine, [go_ms(args.other, waiting)], 500)


def memory(ours, args):
    """Each store has a link and a fault. The first half is the warm-up."""
    quarter, samples = args.stores // 4, []
    for part in range(1, 5):
        for _ in range(quarter):
            ours_ms(ours, lambda _, call: (call("link"), call("fail")))
        samples.append(now := ours.memory())
        sizes = f"{now['live'] / 2**20:.1f} MiB live, {now['rss'] / 2**20:.0f} MiB resident"
        print(f"after {part * quarter} stores: {sizes}, {now['files']} open files", flush=True)
    growth = (samples[3]["live"] - samples[1]["live"]) / (2 * quarter)
    print(f"growth in the second half: {growth:.0f} bytes a store, target below {LEAK_BYTES_MAX}")
    return growth < LEAK_BYTES_MAX and samples[3]["files"] < samples[1]["files"] + 10


def main():
    parts = {"starts": starts, "leases": leases, "memory": memory}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--other", default="etcd", help="Go's etcd")
    parser.add_argument("--only", choices=parts, action="append")
    parser.add_argument("--rounds", type=int, default=21)
    parser.add_argument("--ttl", type=int, default=60)
    parser.add_argument("--stores", type=int, default=2000)
    args = parser.parse_args()
    missed = []
    for name in args.only or parts:
        # Optimized code accumulates on the heap for thousands of stores, and would look like a leak.
        flags = ["--no-opt", "--expose-gc", "--import", PROBE] if name == "memory" else []
        command = ["node", *flags, PROGRAM, "serve", "--control"]
        began = time.perf_counter()
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
            ours = Ours(server)
            print(f"etcd-node serve, once per test run: {(time.perf_counter() - began) * 1000:.0f} ms")
            if not parts[name](ours, args):
                missed.append(name)
    sys.exit(f"missed: {', '.join(missed)}" if missed else 0)


main()
