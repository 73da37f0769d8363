"""Present a trace's `Result`.

summary, causes   sentences on what grew, and what frees it
table, layout     the text, on one screen
page, page_notes  the HTML report
chart             the PNG for notebooks
"""
