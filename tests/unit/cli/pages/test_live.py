from io import StringIO

from rich.console import Console

from miniet.cli.pages.live import view


def shown(*pages: str, is_terminal: bool) -> str:
    """What a view of these pages writes."""
    file = StringIO()
    console = Console(
        file=file, force_terminal=is_terminal, width=80, height=5, highlight=False
    )
    with view(console) as show:
        for page in pages:
            show(page)
    return file.getvalue()


def test_non_terminal_output_gets_only_the_last_page() -> None:
    assert shown("first\n", "last\n", is_terminal=False) == "last\n"


def test_terminal_shows_every_update_and_ends_with_the_last() -> None:
    written = shown("first\n", "last\n", is_terminal=True)
    assert "first" in written
    assert written.endswith("last\n")


def test_square_brackets_are_not_interpreted_as_markup() -> None:
    assert shown("[bold]12 MiB[/bold]\n", is_terminal=False) == "[bold]12 MiB[/bold]\n"


def test_page_taller_than_the_terminal_is_printed_in_full_on_exit() -> None:
    page = "".join(f"line {number}\n" for number in range(20))
    assert shown(page, is_terminal=True).endswith(page)
