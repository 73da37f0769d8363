"""Runs the scripts about changes of a configuration, and what is known of members."""

from functools import reduce
from random import Random

from miniet.raft import Entry, MemoryStorage, RaftConfig, RaftInvariantError
from miniet.raft.configuration import changed
from miniet.raft.raft import Raft
from tests.conformance.raft.wording import parse_changes, progress_text
from tests.support.datadriven import Directive


class Configurations:
    """A node whose configuration changes, and whose log grows by an entry each time."""

    def __init__(self) -> None:
        self._raft = Raft(RaftConfig(id=99, random=Random(1)), MemoryStorage())

    def run(self, directive: Directive) -> str:
        """Change the configuration; return it, or why it cannot change.

        A `ConfChange` names one member, so a directive's changes are applied in turn.
        """
        assert directive.command == "simple"
        before = self._raft.conf_state
        try:
            state = reduce(changed, parse_changes(directive.input), before)
            if len({*before.voters} ^ {*state.voters}) > 1:
                return "more than one voter changed without entering joint config\n"
            self._raft.switch_to(state)
        except RaftInvariantError as error:
            return f"{error}\n"
        finally:
            self._raft.log.append([Entry(1, self._raft.log.last_index() + 1)])
        text = f"voters=({' '.join(map(str, state.voters))})"
        if state.learners:
            text += f" learners=({' '.join(map(str, state.learners))})"
        for node_id, progress in self._raft.progress.items():
            # A node that is not leading has heard nothing yet.
            text += f"\n{node_id}: {progress_text(progress)}"
        return text + "\n"
