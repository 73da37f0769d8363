"""Diagnose a member: find what stops it or uses its memory, and how to fix that.

    Evidence ──► Facts ──► Ledger ──► rules ──► Finding ──► steps (`remedies`)
                             └──────► limit

    *facts, rates values derived from whichever source has them
    pending_pages database pages that only an open backup keeps in use
    thresholds    when something is worth reporting, each with its reason
    operations    work in flight: its signs, its cost and its remedy
    heap_owners   heap profile stacks -> the parts that retain them
    claims, peak  the live heap by part; past spikes and their suspects
    ledger        RSS split into parts that add up to it
    container     the cgroup around it: reclaimable and unreclaimable memory
    usage         when a part is large enough for a finding, and how certain
    period        the same over time: `moments`, `trends`, `causes`, `episodes`
    findings      the rules, which read a `Case`; `diagnosis` runs and ranks them

Only `api` performs I/O, through the package `evidence`. `pages` presents the result.
"""
