"""Run with `pip install -r requirements.txt ../../fixtures/python && pytest`.

etcd3gw uses etcd's JSON gateway.
"""

import base64
import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import requests
from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import ConnectionFailedError
from pytest_etcd_node import Cluster, Endpoint, Store


def connect(target: Endpoint) -> Etcd3Client:
    return Etcd3Client(host=target.host, port=target.port, timeout=60)


def test_a_lease_expires_without_waiting(etcd_store: Store) -> None:
    client = connect(etcd_store)
    client.put("service/a", "10.0.0.1", lease=client.lease(ttl=60))
    assert client.get("service/a") == [b"10.0.0.1"]
    etcd_store.expire_leases(key="service/a")
    assert client.get("service/a") == []


def test_a_write_survives_a_crash_of_the_leader(etcd_cluster: Cluster) -> None:
    old = etcd_cluster.leader()
    connect(old).put("job", "done")
    etcd_cluster.crash(old.name)
    with pytest.raises(ConnectionFailedError):
        connect(old).get("job")
    new = etcd_cluster.leader()  # Waits until the election is over.
    assert new.name != old.name
    assert connect(new).get("job") == [b"done"]


def test_a_write_takes_effect_although_its_response_is_lost(etcd_store: Store) -> None:
    client = connect(etcd_store)
    fault = etcd_store.fail("txn", is_carried_out=True)
    with pytest.raises(ConnectionFailedError):
        client.create("owner", "me")
    assert fault.hits == 1
    assert not client.create("owner", "me")  # A plain retry concludes that another client won.
    assert etcd_store.dump() == {"owner": "me"}


def claim(client: Etcd3Client, name: str) -> bool:
    """With put() in place of create(), two clients could both become the owner."""
    return not client.get("owner") and client.create("owner", name)


def test_only_one_of_two_racing_clients_wins(etcd_store: Store) -> None:
    check = etcd_store.hold("range", key="owner", is_carried_out=True)
    with ThreadPoolExecutor() as pool:
        slow = pool.submit(claim, connect(etcd_store), "slow")
        check.reached()  # The slow client has found no owner, but does not know it yet.
        fast = claim(connect(etcd_store), "fast")
        check.release()
    assert (fast, slow.result()) == (True, False)
    assert [txn["succeeded"] for txn in etcd_store.calls("txn")] == [True, False]


def watch(client: Etcd3Client, key: str, revision: int) -> Iterator[Any]:
    """Yields the responses of a watch. client.watch() would hide errors and compactions."""
    request: Any = {"key": base64.b64encode(key.encode()).decode(), "start_revision": revision}
    url, body = client.get_url("/watch"), {"create_request": request}
    with client.session.post(url, json=body, stream=True, timeout=60) as response:
        for line in response.iter_lines(chunk_size=1):
            if not (result := json.loads(line)["result"]).get("created"):
                yield result


def test_a_watch_resumes_across_a_compaction(etcd_store: Store) -> None:
    link = etcd_store.link()
    writer, watcher = connect(etcd_store), connect(link)
    writer.put("config", "1")
    responses = watch(watcher, "config", 1)
    seen = int(next(responses)["events"][0]["kv"]["mod_revision"])

    cut = link.cut()
    with pytest.raises(requests.RequestException):
        next(responses)
    writer.put("config", "2")
    writer.put("config", "3")
    writer.post(writer.get_url("/kv/compaction"), json={"revision": seen + 2})
    cut.clear()

    # The missed events are gone: read the current value, and watch from there.
    assert int(next(watch(watcher, "config", seen + 1))["compact_revision"]) == seen + 2
    [(value, metadata)] = watcher.get("config", metadata=True)
    assert value == b"3"
    writer.put("config", "4")
    [event] = next(watch(watcher, "config", int(metadata["mod_revision"]) + 1))["events"]
    assert base64.b64decode(event["kv"]["value"]) == b"4"
