"""The option `--html`, and saving its report."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from miniet.cli.errors import give_up
from miniet.cli.outputs import HTML
from miniet.common.private_files import write_private
from miniet.common.terminal import escape

if TYPE_CHECKING:
    from miniet.report.html.page import Page

html_option = click.option(
    "--html",
    "html_path",
    type=HTML,
    help="Also write a self-contained HTML report.",
)


def save_report(page: "Page", path: Path) -> None:
    """Write the page and print its path; on an error, exit with status 2."""
    # Imported here: most commands write no page.
    from miniet.report.html.writer import chart_warning, write_page

    try:
        write_private(path, write_page(page))
    except OSError as error:
        give_up(OSError(error.errno, error.strerror, str(path)))
    if warning := chart_warning(page):
        click.echo(f"\n{warning}", err=True, nl=False)
    click.echo(f"\nFull report: {escape(str(path))}", err=True)
