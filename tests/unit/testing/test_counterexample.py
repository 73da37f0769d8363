"""A counterexample stays short, however long its values are."""

import pickle
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

import miniet
from miniet.testing import check_history
from miniet.testing.api import Compare, Put, Range, Txn
from miniet.testing.counterexample import counterexample_text
from miniet.testing.etcdctl import commands

SIZE = 132_000  # too large for one argument of a command
RANDOM = Random(0).randbytes(SIZE)
REPEATED = {"letter": b"x" * SIZE, "zero": bytes(SIZE), "backslash": b"\\" * 9999}
OTHER = {
    "binary": RANDOM,
    "plain": RANDOM.hex().encode()[:SIZE],
    "document": b", ".join(b'"key%d": "# value"' % n for n in range(6100)),
}


class ReadsThePresent(miniet.ToyNode):
    def call(self, method, request, response_type, **options):
        if method == "KV/Range":
            request.revision = 0
        return super().call(method, request, response_type, **options)


def violation(value):
    txn = Txn([Compare("a", "b", target="VALUE", operand=value)], [Put("b", value)])
    history = [*[Put("a", value)] * 10, txn, Range("a", revision=2), Put("later")]
    with ReadsThePresent() as node, pytest.raises(AssertionError) as raised:
        check_history(history, node)
    assert len(str(raised.value)) < 6000
    assert pickle.loads(pickle.dumps(raised.value)).history[:10] == history[:10]
    assert len(raised.value.history) == len(history)
    return str(raised.value)


@pytest.mark.parametrize("name", REPEATED)
def test_repeated_byte_is_printed_as_an_expression(name):
    text = violation(REPEATED[name])
    assert f"' * {len(REPEATED[name])}) (create 2, mod 2, version 1)" in text
    assert "abbreviated" not in text


@pytest.mark.parametrize("name", OTHER)
def test_other_long_value_is_abbreviated_and_its_command_cannot_run(name):
    text = violation(OTHER[name])
    assert "Long values are abbreviated" in text
    assert "(create 2, mod 11, version 10)" in text
    shortened = [each for each in text.splitlines() if "characters)..." in each]
    assert sum(each.startswith("    # ") for each in shortened) == 11


@given(st.integers(0, 9999))
def test_abbreviated_responses_show_where_they_differ(position):
    value = RANDOM[:5000].hex()
    changed = f"{value[:position]}!{value[position + 1 :]}"
    text = counterexample_text("", [], [value], [changed])
    context = slice(max(position - 20, 0), position + 20)
    assert len(text) < 1500
    assert value[context] in text.partition("Actual:")[0]
    assert changed[context] in text.partition("Actual:")[2]


def test_txn_with_many_short_values_stays_a_command():
    [command] = commands([Txn((), [Put(f"key/{n:040}", "value") for n in range(128)])])
    assert f"\n    {command}\n" in counterexample_text("", [command], [], [])


def test_whole_counterexample_abbreviates_nothing():
    value = OTHER["plain"].decode()
    lines = commands([Put("a", value)])
    assert counterexample_text("", lines, [value], [], is_whole=True).count(value) == 2
