from miniet.common.table import bottom_aligned, table_lines


def test_columns_are_as_wide_as_their_widest_cell_on_a_terminal():
    rows = [("鍵値", "1"), ("e\u0301", "1,000")]
    assert table_lines(rows, "<>") == ["鍵値      1", "e\u0301     1,000"]


def test_least_width_pads_a_column_but_never_cuts_a_cell():
    assert table_lines([("a", "long", "b")], "<><", [3, 2]) == ["a    long  b"]


def test_plain_line_does_not_widen_a_column():
    assert table_lines(["A long title", ("a", "1")], "<>") == ["A long title", "a  1"]


def test_headings_end_on_one_line_and_cells_begin_on_one():
    rows = [bottom_aligned(["name", "two\nlines"]), ("a\nb", "1")]
    assert table_lines(rows, "<>") == ["        two", "name  lines", "a         1", "b"]
