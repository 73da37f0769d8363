"""A lab run's reports, as `miniet lab run` writes them."""

from miniet.report import text
from miniet.report.html.writer import write_page
from miniet.tools.lab.output import plots
from miniet.tools.lab.output.page import lab_page, run_page


def run_text(run):
    return text.write(run_page(run))


def run_html(run):
    return write_page(lab_page(run))


def run_drawings(run):
    return dict(plots.drawings(run))


def save_plots(run, directory):
    return plots.save(run, directory)
