"""A build hook of Hatch, which gives a wheel with the executable the tag of its platform."""

from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class PlatformTag(BuildHookInterface):
    """Takes the tag from the setting `tag` of the hook."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Mark the wheel as one for a single platform."""
        build_data.update(pure_python=False, tag=self.config["tag"])
