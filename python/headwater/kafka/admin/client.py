"""`KafkaAdminClient`, based on `headwater.Admin`."""

from collections.abc import Callable
from typing import Any, NoReturn

from headwater.kafka.admin.calls import UNAVAILABLE, convert
from headwater.kafka.admin.configs import ConfigAdmin
from headwater.kafka.admin.groups import GroupAdmin
from headwater.kafka.admin.topics import TopicAdmin
from headwater.kafka.client import COMMON, bootstrap_target, not_in_headwater


class KafkaAdminClient(TopicAdmin, ConfigAdmin, GroupAdmin):
    """Administers a cluster.

    Takes kafka-python's arguments by name, see `DEFAULT_CONFIG`; `bootstrap_servers` may also be a `headwater.Broker`.

    Calls with `raise_errors` raise the first error after attempting every item; with `raise_errors=False`, errors
    are only part of the result. With `validate_only`, brokers only check a change. Calls are limited by
    `request_timeout_ms`; the `timeout_ms` of calls that change something has no effect.
    """

    DEFAULT_CONFIG = COMMON.copy()

    def __init__(self, **configs: Any) -> None:
        self._configure(configs)
        self._connect(bootstrap_target(self.config["bootstrap_servers"]))

    def describe_cluster(self) -> dict[str, Any]:
        """Returns `cluster_id`, `controller_id`, and `brokers` with `broker_id`, `host`, `port` and `rack`."""
        return convert(self._admin.describe_cluster())


def _unavailable(name: str) -> Callable[..., NoReturn]:
    def call(*arguments: Any, **named: Any) -> NoReturn:
        """Not available: raises `NotInHeadwaterError`."""
        not_in_headwater(name, UNAVAILABLE[name])

    return call


for _name in UNAVAILABLE:
    setattr(KafkaAdminClient, _name, _unavailable(_name))
