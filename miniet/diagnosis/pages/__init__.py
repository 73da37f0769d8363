"""Present a diagnosis as a document or an HTML page, with the parts of `miniet.report`.

doctor_page, cluster_page   the text for one member, and for several
html_page                   the HTML page for either
ledger, limit, prefixes     the sections on RSS, the memory limit and the largest keys
steps                       the commands of a remedy
"""
