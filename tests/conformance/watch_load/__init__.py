"""Watch delivery under generated write loads, on miniet and on etcd 3.6.

    python -m tests.conformance.watch_load [--first-seed N] [--loads N] [--runs N]

The clients are grpcio's, with its default limits. A watcher that falls behind gets
merged responses, and its client ends the stream at the first one above 4 MiB. etcd also
loses streams that way, so only the totals of many runs can be compared.

Meanwhile a bystander writes an unwatched key, renews a lease and checks /health.
"""
