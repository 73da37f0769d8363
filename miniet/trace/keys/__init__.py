"""Count by key in bounded memory, and choose the keys and prefixes to show.

key_tally   adds up amounts by key
key_count   the number of all live keys over time
new_keys    the number of newly created keys over time, by prefix
key_tree    finds the prefixes that the keys share
key_rows    chooses a few of them for the table of keys
"""
