"""`miniet explore`: a browser page that draws a throwaway server as it changes.

    browser ──► server ──► explorer ──► actions ──► sandbox ──► embedded `Server`
                              └─► lessons             └─► readers

server     the page and its routes
explorer   runs one action at a time; keeps the history and the place in a lesson
lessons    scripted actions, with the text that explains each result
actions    validates an action, runs it and describes the result
sandbox    the server, its clients and a paused put
readers    clients that the user can stall: watchers and ranges

The page only draws `Inspection` values, with `report/html/assets/write_path.js`. No
action takes an address or a path, so actions can reach only the sandbox.
"""
