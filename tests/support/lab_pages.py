"""A lab run's reports, as `miniet lab run` writes them."""

from miniet.diagnosis.pages.ledger import split_capture
from miniet.report import text
from miniet.report.html.writer import write_page
from miniet.tools.lab.output import plots
from miniet.tools.lab.output.page import lab_page, run_page


def run_text(run):
    return text.write(run_page(run, split_capture))


def run_html(run):
    return write_page(lab_page(run, split_capture))


def run_drawings(run):
    return dict(plots.drawings(run, split_capture))


def save_plots(run, directory):
    return plots.save(run, split_capture, directory)
