"""The rows of `uses.py`: each documented feature, through each interface.

`row` defines a row and its inputs, `measure` runs one in a new process, and `table`
formats the results. Every other module has a list `ROWS` for one kind of interface.
The rows use only miniet's documented names, so they can measure another checkout.
"""
