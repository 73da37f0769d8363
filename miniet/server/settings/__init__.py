"""Server settings: parses flags, environment variables and YAML into a `Config`.

    flags            the flag table: field, names, type, default and help
    flag             the `Flag` and `Kind` types, and parsers for simple values
    durations, urls  parsers for durations and URLs
    tls_options      TLS versions and cipher suites
    by_release       flags and feature gates that depend on the etcd release
    other_flags      etcd flags without a field: ignored, warned about or rejected
    command_line     arguments and environment -> `Config`, using Go's flag syntax
    config_file      YAML file -> flags
    config           `Config`: validation and derived values
    identity         member and cluster IDs

To add a flag, add a field in `flags`. Imports no other part of the server but `errors`.
"""
