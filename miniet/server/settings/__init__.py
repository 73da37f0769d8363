"""Settings of a server: flags and environment variables become a checked `Config`.

    flags            every flag once: field, names, kind, default, help
    flag             the types `Flag` and `Kind`, and the parsers of simple values
    durations, urls  parsers of durations and URLs
    tls_options      versions and cipher suites of TLS
    by_release       flags and gates that not every release of etcd has
    other_flags      flags of etcd without a field: unused, or refused
    command_line     arguments and environment -> `Config`, by the rules of Go's flags
    config_file      a YAML file -> flags
    config           `Config`: checks, and values derived from the settings
    identity         ids of a member and its cluster

To add a flag, add a field in `flags`. Imports no other part of the server but `errors`.
"""

from miniet.deprecated import keep_old_names

keep_old_names(globals())
