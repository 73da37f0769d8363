from miniet.report.document import (
    Bar,
    BarChart,
    Command,
    Document,
    Facts,
    Heading,
    Paragraph,
)
from miniet.report.sheet import Column, Scale, Sheet
from miniet.report.text import write

WORDS = "word " * 60


def sheet(*groups: str, cell: str = "1234567890") -> Sheet:
    columns = [Column(name="row", is_text=True)]
    columns += [
        Column(name=f"c{number}", group=group) for number, group in enumerate(groups)
    ]
    return Sheet(title="", columns=columns, rows=[["first", *[cell] * len(groups)]])


def lines(*blocks: object) -> list[str]:
    return write(Document("T", blocks)).splitlines()[3:]  # type: ignore[arg-type]


def test_every_block_fits_in_80_columns() -> None:
    wide = Sheet(
        title=WORDS,
        columns=[Column(name="a", is_text=True), Column(name="b", is_text=True)],
        rows=[[WORDS, WORDS]],
        note=WORDS,
    )
    blocks = [Heading(WORDS), Paragraph(WORDS), Facts([("name", WORDS)]), wide]
    assert max(map(len, lines(*blocks))) <= 80


def test_command_is_never_wrapped() -> None:
    command = "etcdctl " + "--option " * 20
    assert f"  {command}" in lines(Command(command))


def test_line_wrapping_keeps_a_number_with_its_unit() -> None:
    for length in range(60, 80):
        text = "\n".join(lines(Paragraph("x" * length + " 12.5 MiB of it")))
        assert "12.5 MiB" in text


def test_column_of_only_zeros_and_dashes_is_omitted() -> None:
    made = Sheet(
        title="",
        columns=[Column(name="row", is_text=True), Column(name="a"), Column(name="b")],
        rows=[["first", "0", "1"], ["second", "-", "2"]],
    )
    assert lines(made)[0].split() == ["row", "b"]


def test_wide_table_is_split_between_column_groups() -> None:
    made = lines(sheet("one", "one", "one", "two", "two", "two", "two"))
    heads = [line.split() for line in made if line.startswith("row")]
    assert heads == [["row", "c0", "c1", "c2"], ["row", "c3", "c4", "c5", "c6"]]


def test_group_heading_appears_once_above_its_columns() -> None:
    made = lines(sheet("one group of two", "one group of two", cell="1"))
    assert made[0].split() == ["one", "group", "of", "two"]


def test_table_without_rows_is_omitted() -> None:
    empty = Sheet(title="Nothing", columns=[Column(name="row")], rows=[])
    assert lines(empty) == []


def test_sizes_in_a_table_share_a_unit() -> None:
    scale = Scale.of([10, None, -3 << 20])
    assert [scale.cell(size) for size in (3 << 20, 10, 0, None)] == [
        "3.0",
        "0.0",
        "0",
        "-",
    ]
    assert Scale.of([1000]).unit == "KiB"


def test_untrusted_text_is_not_interpreted_as_control_codes_or_markup():
    raw = "[red]\x1b[2J\n:smile:"
    columns = [Column(name=raw, group=raw, is_text=True), Column(name=raw)]
    blocks = [
        Heading(raw),
        Paragraph(raw),
        Facts([(raw, raw)]),
        BarChart(raw, [Bar(raw, 1, note=raw)]),
        Sheet(title=raw, columns=columns, rows=[[raw, raw]], note=raw),
        Command("a\x1b\nb"),
    ]
    text = write(Document(raw, blocks))
    assert text.count(r"[red]\x1b[2J\n:smile:") == 15
    assert text.endswith("  a\\x1b\n  b\n")


def test_columns_align_after_wide_characters():
    columns = [Column(name="key", is_text=True), Column(name="n")]
    made = Sheet(title="", columns=columns, rows=[["配置", "1"], ["conf", "2"]])
    assert lines(made)[2:] == ["配置  1", "conf  2"]


def test_long_key_is_not_truncated():
    key = "/registry" * 40
    made = Sheet(title="", columns=[Column(name="key", is_text=True)], rows=[[key]])
    assert key in lines(made)
