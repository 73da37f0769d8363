"""`ObserverConfig`: the settings of the learner that `miniet observe` runs."""

from miniet.server.settings.config import Config


class ObserverConfig(Config):
    """Makes a server join as an `ObserverMember`, without a client port."""

    __slots__ = ()

    def __post_init__(self) -> None:
        super().__post_init__()
        # After validation, which requires a client URL of every other server.
        for name in ("listen_client_urls", "advertise_client_urls"):
            object.__setattr__(self, name, ())
        # `ObserverMember` relies on pre-vote to keep the member's term from rising.
        object.__setattr__(self, "pre_vote", True)
