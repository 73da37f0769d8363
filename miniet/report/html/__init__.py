"""Writes a `Page` as one HTML file with its data and scripts.

Python writes the prose and computes the sizes. The scripts in `assets` draw the charts
from the JSON; they contain no model. Plotly draws the timeline and the flame graphs. It
interprets markup in labels, so each key, name or source text is escaped for it.
"""
