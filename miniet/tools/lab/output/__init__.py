"""Present a lab run.

page     the text and the HTML page
stages   the tables of a variant's stages
moments  a variant's memory over time
plots    the PNG files

Splitting RSS into parts is the doctor's work, so the caller passes a `Split`.
"""
