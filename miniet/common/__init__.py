"""Small modules that all layers share. They import nothing else from miniet.

- Storage: `checksum`, `dict_like`, `keys`, `protowire`, `schema`, `steps`.
- The operating system: `directories`, `private_files`, `system`.
- Text: `commands`, `decoding`, `terminal`, `units`, `yaml_loader`.
- Users' functions: `callbacks`.
- This installation: `compiled`, `lazy`, `version`.

Memory that they allocate is attributed to the component that calls them.
"""
