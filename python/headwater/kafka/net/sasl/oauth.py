"""The base class for `sasl_oauth_token_provider`."""

from abc import ABC, abstractmethod
from typing import Any


class AbstractTokenProvider(ABC):
    """Provides the tokens for `sasl_mechanism="OAUTHBEARER"`. Its methods run on a background thread, at each login."""

    def __init__(self, **config: Any) -> None:  # noqa: B027
        """Accepts any settings, for subclasses."""

    @abstractmethod
    def token(self) -> str:
        """Returns an access token that has not expired. Keep it for later calls if it is costly to get."""

    def extensions(self) -> dict[str, str]:
        """Returns the SASL extensions to send with the token (KIP-342); none by default."""
        return {}
