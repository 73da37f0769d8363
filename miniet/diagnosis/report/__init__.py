"""Present captures, predictions, diagnoses and lab runs as text, HTML or plots.

    records ──► page builders ──► Document ──► text   80 columns
       │                              └──────► html   one self-contained page
       ├──► plot   PNG files
       └──► data   a lab run as JSON

A `Document` is a title and a list of blocks; a table is a `Sheet` of formatted cells.
The page builders are `pages` (memory and lab), `doctor_page`, `cluster_page`,
`prefixes` (keys), and `forecast` and `limit` (predict).

This package measures nothing and keeps no state. Reports keep counts, measurements and
predictions apart, and name the values that are estimated or unavailable.
"""
