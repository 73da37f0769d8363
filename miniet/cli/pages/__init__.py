"""The pages of the commands that have no package of their own.

memory, costs, held   `miniet memory`; `live` redraws it for --watch
forecast              `miniet predict`
"""
