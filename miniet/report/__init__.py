"""Draws what it is given, as text, as an HTML page or as a PNG.

    Document ──► text          80 columns
        └──────► html ◄── Page ◄── Track, Chart, Flame
                                     └──► plot    PNG

    document, sheet   a title with blocks, and a table of formatted cells
    series            memory over time, as stacked layers
    chart             named values, as bars or lines
    palette           the colour of each layer
    html              `Page` and `Flame`, and the writer of a self-contained file
    growth, labels    the comparison of two captures, and the names of their fields
    local             serves a page on loopback, closed to other users and web sites

This package measures nothing. The trace, the doctor and each tool build their own
documents and pages from these parts.
"""
