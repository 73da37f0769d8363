"""Any key stays text, and the text fits a terminal."""

import unicodedata
from html.parser import HTMLParser

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

import miniet
from miniet.common.keys import key_text

KEYS = [
    b"\x1b[2J\x9b\r\nforged line",
    b"<script>alert(1)</script>&amp;",
    "\u202e内存".encode() * 60,
    b"/registry/" + b"x" * 100_000 + b"/end",
    bytes(range(256)),
]


@pytest.fixture(scope="module")
def etcd():
    with miniet.Server(clock="frozen") as server:
        client = server.client()
        for key in KEYS:
            for _ in range(12):
                client.put(key, "value")
            client.delete(key)
            client.put(key, lease=client.grant(60))
        with client.watch(KEYS[3], prefix=True), client.watch(KEYS[0]):
            yield server


@pytest.mark.parametrize("key", [None, *KEYS], ids=lambda key: repr(key)[:20])
def test_text_is_printable_within_80_columns(etcd, key):
    for line in str(etcd.inspect(key, limit=20)).split("\n"):
        assert line.isprintable()
        assert sum(1 + (unicodedata.east_asian_width(c) == "W") for c in line) <= 80


def test_long_key_is_shortened_in_the_middle(etcd):
    lines = str(etcd.inspect(KEYS[3])).splitlines()
    assert any("/registry/x" in line and "x/end" in line for line in lines)


def test_default_text_fits_a_screen_and_counts_omitted_records(etcd):
    text = str(etcd.inspect())
    assert len(text.splitlines()) <= 50
    assert "... 65 older records" in text


def test_html_output_escapes_keys(etcd):
    tags, texts = set(), []
    parser = HTMLParser()
    parser.handle_starttag = lambda tag, _: tags.add(tag)
    parser.handle_data = texts.append
    parser.feed(etcd.inspect(KEYS[1])._repr_html_())
    assert tags == {"div", "p", "b", "table", "tr", "td"}
    assert KEYS[1].decode() in texts


@given(st.binary(max_size=256))
@example("é\\x00\u202e\x9b内存".encode())
def test_key_text_is_printable_and_reversible(key):
    text = key_text(key)
    assert text.isprintable()
    assert text.encode().decode("unicode_escape").encode("latin-1") == key
