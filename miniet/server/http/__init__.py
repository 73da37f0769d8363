"""Pages over HTTP/1.1: `/health`, `/version`, `/metrics`, `/debug/memory`.

    messages         the types `Request`, `Response` and `Route`
    pages            the routes of the status pages, and their handlers
    health           `/health`, `/livez`, `/readyz`
    metrics          etcd's metrics and their text format
    metric_table     the table of metrics: name, kind, field of the statistics, help
    memory_metrics   memory gauges by component, which etcd does not have

To add a metric, add a row in `metric_table`. Imports `rpc` and `member`.
"""
