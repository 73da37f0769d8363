"""The option `--html`, and saving its report."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from miniet.cli.errors import give_up
from miniet.common.private_files import write_private
from miniet.common.terminal import escape

if TYPE_CHECKING:
    from miniet.report.html.page import Page

_DOCTYPE = b"<!DOCTYPE html>"


def _protect_other_files(
    context: click.Context, option: click.Parameter, path: Path | None
) -> Path | None:
    """Reject an `--html` path that would overwrite a file that is not HTML.

    A user may forget the output name, as in `doctor --html backup.db etcd.log`.
    """
    if path and path.is_dir():  # click accepts an empty name, which becomes "."
        raise click.BadParameter("the file name is empty.")
    if path and path.is_file() and path.suffix.lower() not in (".html", ".htm"):
        with path.open("rb") as file:
            if file.read(len(_DOCTYPE)) not in (b"", _DOCTYPE):
                raise click.BadParameter(
                    f"{escape(str(path))} is not HTML and will not be overwritten; "
                    "give --html an output file, as in --html report.html."
                )
    return path


html_option = click.option(
    "--html",
    "html_path",
    type=click.Path(dir_okay=False, writable=True, path_type=Path),
    callback=_protect_other_files,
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
