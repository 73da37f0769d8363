"""Plant memory problems in real etcds and score `miniet doctor` on them.

Results are cached by seed, so an interrupted run resumes and rescoring is quick. The
exit status is 1 if a seed could not be run, or if the default seeds score worse than
the baseline in score.py. A missed accuracy target is printed, but does not change the
exit status. Generating incidents needs Linux and root.
"""

import argparse
import json
import resource
import shutil
import sys
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor, as_completed
from dataclasses import replace
from functools import partial
from multiprocessing import get_context
from pathlib import Path

import miniet
from miniet.diagnosis.evidence import EvidenceError
from miniet.diagnosis.pages.doctor_page import one_limit
from tests.support.cgroup import can_create_cgroups

from .advice import ADVICE_FILE, can_follow, follow_advice
from .apiserver import find_apiserver
from .generate import RUN_ERRORS, TRUTH_FILE, generate
from .plan import MIB, RELEASES, plan_incident
from .score import (
    KINDS,
    LIMIT_FACTOR,
    PROMISE_FACTOR,
    RECORDED_SEEDS,
    Claim,
    Followed,
    Outcome,
    Rate,
    Trial,
    confusion,
    is_near,
    limit_rate,
    rates,
    regressions,
    table,
)
from .servers import ServerError, find_etcd
from .truth import Reading, Truth
from .views import VIEWS, load_evidence

_ADVICE_SAMPLE = 20


def _parse_seeds(text: str) -> list[int]:
    seeds: list[int] = []
    for part in text.split(","):
        first, _, last = part.partition("-")
        last = last or first
        if not (first.isdecimal() and last.isdecimal() and int(first) <= int(last)):
            raise argparse.ArgumentTypeError(f"{part!r} is not like 7 or 0-49")
        seeds += range(int(first), int(last) + 1)
    return list(dict.fromkeys(seeds))


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("python -m benchmarks.incidents", None, __doc__)
    add = parser.add_argument
    add(
        "action",
        nargs="?",
        choices=("run", "plan", "generate", "score", "advice"),
        default="run",
        help="run (default) generates and scores; plan lists the incidents; "
        "advice follows the remedies for the first 20 whose clients it can fix",
    )
    add("--seeds", type=_parse_seeds, help="such as 3,10-19 (default: 40 from 2000)")
    add("--cache", type=Path, default=Path("build/incidents"), help="results folder")
    add("--jobs", type=int, default=2, help="concurrent incidents, up to 4 GiB each")
    add("--view", action="append", choices=VIEWS, help="score only this view")
    add(
        "--healthy",
        nargs="+",
        default=(),
        metavar="FILE",
        help="scrapes of other healthy servers, which must have no finding",
    )
    add("-v", "--verbose", action="count", default=0, help="list misses; twice: all")
    return parser.parse_args()


def _check_requirements() -> None:
    """If any prerequisites are missing, list them and exit before a server starts."""
    missing = []
    for find in (*(partial(find_etcd, each) for each in RELEASES), find_apiserver):
        try:
            find()
        except ServerError as error:
            missing.append(str(error))
    if shutil.which("openssl") is None:
        missing.append("openssl not found; install it")
    if not can_create_cgroups():
        missing.append("cannot create a memory cgroup; run as root on Linux")
    if missing:
        sys.exit("\n  ".join(["Cannot generate incidents:", *missing]))


def _run_missing(
    work: Callable[[int, Path], str],
    result: str,
    seeds: Sequence[int],
    options: argparse.Namespace,
) -> bool:
    """Run `work` for the seeds that have no `result` file; return whether all ran."""
    seeds = [n for n in seeds if not (options.cache / str(n) / result).exists()]
    if seeds:
        _check_requirements()
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    is_complete = True
    pool = ProcessPoolExecutor(options.jobs, get_context("spawn"))
    try:
        futures = {
            pool.submit(work, seed, options.cache / str(seed)): seed for seed in seeds
        }
        for done, future in enumerate(as_completed(futures), 1):
            try:
                line = future.result()
            except (*RUN_ERRORS, EvidenceError) as error:
                line, is_complete = f"FAILED, run again to retry: {error!r}", False
            progress = f"[{done}/{len(futures)}] seed {futures[future]}"
            print(f"{progress}: {line}", file=sys.stderr)
    finally:
        pool.shutdown(cancel_futures=True)
    return is_complete


def _diagnose(folder: Path, view: str, truth: Truth, final: Reading) -> Outcome:
    evidence = load_evidence(folder, view)
    diagnosis = miniet.diagnose(evidence)
    claims = [
        Claim(
            each.kind,
            each.confidence,
            each.at_stake_bytes or 0,
            any("are resident" in sentence for sentence in each.evidence),
        )
        for each in diagnosis.findings
    ]
    # A defragmentation that stays clear of the memory limit gets only a note.
    if any(
        note.startswith(("A defragmentation adds", "The defragmentation may"))
        for note in diagnosis.notes
    ):
        rank = 0 if diagnosis.main_note else len(claims)
        claims.insert(rank, Claim("defragmentation", "likely"))
    wrong_sizes = [
        f"{each.part} measured as {each.size_bytes // MIB} MiB"
        for each in diagnosis.ledger.entries
        if each.method == "measured"
        and not is_near(each.size_bytes, *final.bounds(each.part))
    ]
    limit, _ = one_limit(evidence.capture, diagnosis)
    is_qualified = bool(diagnosis.not_judged)
    return Outcome(truth, claims, wrong_sizes, is_qualified, has_limit=bool(limit))


def _score(seeds: Sequence[int] | None, options: argparse.Namespace) -> bool:
    """Print the scores of `seeds`, or of all cached seeds if `seeds` is None.

    Return False if there is a regression, a seed is not cached, or a `--healthy` scrape
    gets a finding.
    """
    cached = {int(file.parent.name) for file in options.cache.glob(f"*/{TRUTH_FILE}")}
    wanted = set(seeds or cached)
    found = sorted(cached & wanted)
    if not found:
        sys.exit(f"no such incidents in {options.cache}; run the generate action first")
    outcomes: dict[str, list[Outcome]] = {view: [] for view in options.view or VIEWS}
    redrawn = 0
    for seed in found:
        folder = options.cache / str(seed)
        record = json.loads((folder / TRUTH_FILE).read_text())
        truth = Truth(
            record["planted"], record["side_effects"], record["history_bytes"]
        )
        final = Reading(**record["final"])
        redrawn += len(record["rejected"])
        is_overloaded = record.get("load_per_cpu", 0) > 1
        lines = []
        for view, results in outcomes.items():
            outcome = _diagnose(folder, view, truth, final)
            results.append(replace(outcome, is_overloaded=is_overloaded))
            is_miss = outcome.is_certain_and_wrong or not outcome.is_right
            is_miss |= bool(outcome.wrong_sizes)
            if options.verbose >= (1 if is_miss else 2):
                lines.append(f"  {view:15}{outcome}")
        if lines:
            sizes = {**truth.planted, **truth.side_effects}
            measured = ", ".join(f"{name} {n // MIB} MiB" for name, n in sizes.items())
            print(f"{seed}: {record['summary']} {measured}", *lines, sep="\n")
    print(f"\n{len(found)} of {len(wanted)} incidents; attempts redrawn: {redrawn}")
    _print_scores(outcomes)
    alarms = Rate.of(
        (bool(miniet.diagnose(file).findings) for file in options.healthy), at_most=0
    )
    print(f"\nFindings on other healthy scrapes (--healthy): {alarms}")
    worse = []
    if found == list(RECORDED_SEEDS):
        worse = [line for each in outcomes.items() for line in regressions(*each)]
        print("Regressions:", *worse or ["none"], sep="\n  ")
    else:
        print("Regressions: not checked; only the default seeds have a recorded run")
    return not worse and alarms.is_met and wanted <= cached


def _print_scores(outcomes: dict[str, list[Outcome]]) -> None:
    rows = [
        (cause, *(confusion(results, cause) for results in outcomes.values()))
        for cause in (*KINDS, "healthy")
    ]
    print("", *table(("Truth / first finding", *outcomes), rows), sep="\n")
    scores = [rates(view, results) for view, results in outcomes.items()]
    rows = [(name, *(str(score[name]) for score in scores)) for name in scores[0]]
    print("", *table(("", *outcomes), rows), sep="\n")


def _check_advice(seeds: Sequence[int], options: argparse.Namespace) -> bool:
    """Follow the advice and print the results. A seed that fails to run is a miss."""
    sample = [seed for seed in seeds if can_follow(plan_incident(seed))][
        :_ADVICE_SAMPLE
    ]
    _run_missing(follow_advice, ADVICE_FILE, sample, options)
    results = {seed: Followed(str(plan_incident(seed)), "FAILED") for seed in sample}
    for seed in sample:
        if (file := options.cache / str(seed) / ADVICE_FILE).exists():
            record = json.loads(file.read_text())
            trials = [Trial(**each) for each in record.pop("trials")]
            results[seed] = Followed(**record, trials=trials)
    rows = [(seed, *result.row()) for seed, result in results.items()]
    print(*table(("Seed", *Followed.HEADER), rows), sep="\n")
    kept = Rate.of((each.is_promise_kept for each in results.values()), at_least=100)
    survived = Rate.of((each.has_survived for each in results.values()), at_least=100)
    print(f"\nFreed within {PROMISE_FACTOR}x of the promise: {kept}")
    print(f"Survived under the advised limits: {survived}")
    alarmed = Rate.of((bool(each.new_problems) for each in results.values()), at_most=0)
    print(f"New problems after an advised restart: {alarmed}")
    trials = [trial for each in results.values() for trial in each.trials]
    excessive = Rate.of((trial.is_excessive for trial in trials), at_most=0)
    print(f"Limits above {LIMIT_FACTOR}x the highest RSS: {excessive}")
    checked = [kept, survived, alarmed, excessive]
    for view in VIEWS:
        limits = [n for each in results.values() for n in each.printed.get(view, ())]
        if limits:
            checked.append(limit_rate(view, map(bool, limits)))
            print(f"Reports with a memory limit, {view}: {checked[-1]}")
    return all(rate.is_met for rate in checked)


def main() -> bool:
    """Run the chosen action and return whether it succeeded."""
    options = _parse_arguments()
    seeds = options.seeds or RECORDED_SEEDS
    if options.action == "plan":
        print(*(f"{seed}: {plan_incident(seed)}" for seed in seeds), sep="\n")
        return True
    if options.action == "advice":
        return _check_advice(seeds, options)
    if options.action == "score":
        return _score(options.seeds, options)
    is_complete = _run_missing(generate, TRUTH_FILE, seeds, options)
    return is_complete if options.action == "generate" else _score(seeds, options)


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
