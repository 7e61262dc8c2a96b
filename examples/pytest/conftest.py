"""The fixtures come from the plugin pytest-etcd-node. This file only sets their options."""

import pytest


@pytest.fixture
def etcd_options() -> dict[str, object]:
    """Clients meet the errors of etcd 3.7, and its elections take real time."""
    return {"behave_as": "3.7", "time": "real"}
