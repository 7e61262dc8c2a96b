"""Run with `pip install -r requirements.txt && pytest`. etcd3gw uses etcd's JSON gateway."""

import base64
import json
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import etcd3gw
import pytest
import requests
from etcd3gw.exceptions import ConnectionFailedError


def connect(target):
    url = urlsplit(target.clientUrls[0])
    return etcd3gw.client(host=url.hostname, port=url.port, timeout=60)


def test_a_lease_expires_without_waiting(store):
    client = connect(store)
    client.put("service/a", "10.0.0.1", lease=client.lease(ttl=60))
    store.call("advance", duration="59s")
    assert client.get("service/a") == [b"10.0.0.1"]
    store.call("advance", duration="2s")
    assert client.get("service/a") == []


def test_a_write_survives_a_crash_of_the_leader(cluster):
    old = cluster.call("leader")
    connect(old).put("job", "done")
    cluster.call("crash", name=old.name)
    with pytest.raises(ConnectionFailedError):
        connect(old).get("job")
    new = cluster.call("leader")  # Advances time until the election is over.
    assert new.name != old.name
    assert connect(new).get("job") == [b"done"]


def test_a_write_takes_effect_although_its_response_is_lost(store):
    client = connect(store)
    fault = store.call("fail", method="txn", isCarriedOut=True)
    with pytest.raises(ConnectionFailedError):
        client.create("owner", "me")
    assert fault.refresh().hits == 1
    assert not client.create("owner", "me")  # A plain retry concludes that another client won.
    assert store.call("dump").keys == {"owner": "me"}


def claim(client, name):
    """With put() in place of create(), two clients could both become the owner."""
    return not client.get("owner") and client.create("owner", name)


def test_only_one_of_two_racing_clients_wins(store):
    check = store.call("hold", method="range", key="owner", isCarriedOut=True)
    with ThreadPoolExecutor() as pool:
        slow = pool.submit(claim, connect(store), "slow")
        check.call("reached")  # The slow client has found no owner, but does not know it yet.
        fast = claim(connect(store), "fast")
        check.call("release")
    assert (fast, slow.result()) == (True, False)
    assert [txn["succeeded"] for txn in store.call("calls", method="txn").calls] == [True, False]


def watch(client, key, revision):
    """Yields the responses of a watch. client.watch() would hide errors and compactions."""
    request = {"key": base64.b64encode(key.encode()).decode(), "start_revision": revision}
    options = {"json": {"create_request": request}, "stream": True, "timeout": 60}
    with client.session.post(client.get_url("/watch"), **options) as response:
        for line in response.iter_lines(chunk_size=None):
            if not (result := json.loads(line)["result"]).get("created"):
                yield result


def test_a_watch_resumes_across_a_compaction(store):
    link = store.call("link")
    writer, watcher = connect(store), connect(link)
    writer.put("config", "1")
    responses = watch(watcher, "config", 1)
    seen = int(next(responses)["events"][0]["kv"]["mod_revision"])

    cut = link.call("cut")
    with pytest.raises(requests.RequestException):
        next(responses)
    writer.put("config", "2")
    writer.put("config", "3")
    writer.post(writer.get_url("/kv/compaction"), json={"revision": seen + 2})
    cut.call("clear")

    # The missed events are gone: read the current value, and watch from there.
    assert int(next(watch(watcher, "config", seen + 1))["compact_revision"]) == seen + 2
    [(value, metadata)] = watcher.get("config", metadata=True)
    assert value == b"3"
    writer.put("config", "4")
    [event] = next(watch(watcher, "config", int(metadata["mod_revision"]) + 1))["events"]
    assert base64.b64decode(event["kv"]["value"]) == b"4"
