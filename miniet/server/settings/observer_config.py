"""`ObserverConfig`: the settings of the learner that `miniet observe` runs."""

from dataclasses import dataclass

from miniet.server.settings.config import Config


@dataclass(frozen=True, kw_only=True)
class ObserverConfig(Config):
    """Makes a server join as an `ObserverMember`, without a client port."""

    def __post_init__(self) -> None:
        # `Config` requires a client URL, so set a placeholder until it has validated.
        object.__setattr__(self, "listen_client_urls", ("http://127.0.0.1:0",))
        super().__post_init__()
        for name in ("listen_client_urls", "advertise_client_urls"):
            object.__setattr__(self, name, ())
        # `ObserverMember` relies on pre-vote to keep the member's term from rising.
        object.__setattr__(self, "pre_vote", True)
