"""What Millrace has to reach, and whether it did. Knows the figures by their names only."""

from dataclasses import dataclass

import figures
import stats


@dataclass(frozen=True)
class Target:
    work: str
    scenario: str
    metric: str
    to: str
    sign: str
    bound: float


OVER = "end_to_end_over_baseline"
MOST = "max durable produce throughput, 1 KiB records, 16 partitions"
FEWER_CPU = "max throughput: broker CPU seconds per GiB"
RECYCLED = "max-throughput-recycled"
TARGETS = [
    Target(MOST, "max-throughput", "mib_per_second", "kafka", ">=", 4),
    Target(MOST, "max-throughput", "mib_per_second", "kafka-flush", ">=", 6),
    Target(FEWER_CPU, "max-throughput", "cpu_seconds_per_gib", "kafka", "<=", 0.25),
    Target(FEWER_CPU, "max-throughput", "cpu_seconds_per_gib", "kafka-flush", "<=", 0.2),
    Target("1,000 partitions keyed, 50 producers, durable", "partitions-1000-keyed", "mib_per_second", "kafka", ">=", 5),
    Target("1,000 partitions keyed, 50 producers, durable", "partitions-1000-keyed", "mib_per_second", "kafka-flush", ">=", 20),
    Target("publish p99 at fixed 20 MB/s, durable", "fixed-20mb", "publish_p99_us", "kafka", "<=", 0.5),
    Target("publish p99 at fixed 20 MB/s, durable", "fixed-20mb", "publish_p99_us", "kafka-flush", "<=", 0.2),
    Target("one-at-a-time durable publish, p50", "one-record", "lone_p50_us", "kafka", "<=", 0.5),
    Target("one-at-a-time durable publish, p50", "one-record", "lone_p50_us", "kafka-flush", "<=", 0.3),
    Target("one-at-a-time durable publish, p99", "one-record", "lone_p99_us", "kafka", "<=", 0.5),
    Target("one-at-a-time durable publish, p99", "one-record", "lone_p99_us", "kafka-flush", "<=", 0.3),
    Target("consume from cold, MiB per CPU second of the broker", "cold-read", "mib_per_cpu_second", "kafka", ">=", 1),
    Target("consume the tail, broker CPU seconds per GiB", "tail-10", "tail_cpu_seconds_per_gib", "kafka", "<=", 0.5),
    Target("peak memory", "max-throughput", "rss_peak_bytes", "kafka", "<=", 0.25),
    Target("start to first acknowledged record", "starts", "start_to_acknowledged_ms", "kafka", "<=", 0.05),
    # Of the machine's limit, or an absolute figure.
    Target("durable produce, of the machine's own limit", "max-throughput", "mib_per_second", "limit", ">=", 0.7),
    Target("p99.9 of the tail during a cold backfill, to without", "backfill-10gib", OVER, "itself", "<=", 1.5),
    Target("idle CPU of the whole process, percent of a core", "idle", "idle_cpu_percent", "itself", "<=", 1),
    Target("10,000 partitions produced to and started again, s", "starts", "partitions_10000_seconds", "itself", "<=", 10),
    Target("10,000 partitions, memory in GiB", "starts", "partitions_10000_gib", "itself", "<=", 1),
    # Writing each byte once, and cheap small commits.
    Target("recycled files: durable produce, of the machine's own limit", RECYCLED, "mib_per_second", "limit", ">=", 0.85),
    Target("recycled files: durable produce throughput", RECYCLED, "mib_per_second", "kafka", ">=", 3),
    Target("recycled files: bytes written per byte produced", RECYCLED, "storage_bytes_per_byte", "itself", "<=", 1.1),
    Target("recycled files: broker CPU seconds per GiB", RECYCLED, "cpu_seconds_per_gib", "itself", "<=", 0.8),
    Target("publish p99 at fixed 20 MB/s, at least on a par", "fixed-20mb", "publish_p99_us", "kafka", "<=", 1),
    Target("publish p99 at fixed 100 MB/s, at least on a par", "fixed-100mb", "publish_p99_us", "kafka", "<=", 1),
    Target("publish p99 at fixed 20 MB/s, 2 ms flushes, us", "fixed-20mb-flush-2ms", "publish_p99_us", "itself", "<=", 10_000),
    Target("publish p99 at fixed 100 MB/s, 2 ms flushes, us", "fixed-100mb-flush-2ms", "publish_p99_us", "itself", "<=", 10_000),
    Target("one-at-a-time durable publish, p50", "one-record", "lone_p50_us", "limit", "<=", 1.8),
    Target("one-at-a-time durable publish, broker CPU per record, us", "one-record", "lone_cpu_us", "itself", "<=", 60),
]
# With replication factor 3. The metrics are the fields of `clusters.Load`.
CLUSTER_TARGETS = [
    Target("three nodes: durable produce throughput", "max-throughput", "mib_per_second", "kafka", ">=", 3),
    Target("three nodes: broker CPU seconds per GiB", "max-throughput", "cpu_seconds_per_gib", "kafka", "<=", 0.1),
    Target("three nodes, recycled files: durable produce throughput", RECYCLED, "mib_per_second", "kafka", ">=", 3),
    Target("three nodes, recycled files: broker CPU seconds per GiB", RECYCLED, "cpu_seconds_per_gib", "kafka", "<=", 0.1),
    Target("three nodes: one-at-a-time durable publish, p50", "one-record", "p50_ms", "kafka", "<=", 0.6),
]
OWN = "millrace"
LONE = "lone_p50_us"
# Of what an earlier Millrace does, the present one has to reach so much: less is more than what rounds differ by.
OF_BASELINE = 0.97


def against_baseline(report_scenarios, rounds, alternating=None):
    """For each scenario whether its figure of merit reaches the baseline's; of ratios, more is better here throughout.

    `alternating` has the latencies of single records by broker and round, where they were measured in turn.
    """
    checked = []
    for scenario in report_scenarios:
        metric = figures.of_merit(scenario["runs"])
        if metric is None:
            continue
        in_turn = alternating if metric.key == LONE else None
        own, other = (
            in_turn[name] if in_turn else figures.by_round(scenario["runs"], name, metric.value, rounds)
            for name in (OWN, "baseline")
        )
        found = stats.ratio(other, own) if metric.less else stats.ratio(own, other)
        checked.append(
            {
                "work": f"{scenario['name']}: {metric.what}{', brokers in turn' if in_turn else ''}",
                "scenario": scenario["name"],
                "metric": metric.key,
                "to": "baseline",
                "against": "as good as the baseline" if metric.less else "of the baseline",
                "unit": "\u00d7",
                "wanted": f">= {OF_BASELINE:g}\u00d7",
                **(vars(found) if found else figures.EMPTY),
                "verdict": stats.verdict(found, ">=", OF_BASELINE),
            }
        )
    return checked


def check(report_scenarios, extra, limits, rounds, labels, wanted=TARGETS):
    """Every target with its ratio, interval and verdict.

    `extra` has figures of brokers by round that are of no single run: {(scenario, metric): {broker: [..]}}.
    """
    by_name = {scenario["name"]: scenario for scenario in report_scenarios}

    def values(target, broker):
        if (target.scenario, target.metric) in extra:
            return extra[target.scenario, target.metric].get(broker)
        scenario = by_name.get(target.scenario)
        metric = figures.BY_KEY.get(target.metric)
        if scenario is None or metric is None:
            return None
        return figures.by_round(scenario["runs"], broker, metric.value, rounds)

    checked = []
    for target in wanted:
        own = values(target, OWN)
        if target.to == "itself":
            against, unit = "absolute" if target.metric != OVER else "ratio", ""
            other = None if own is None else [1.0] * len(own)
        elif target.to == "limit":
            against, unit = "a durable write of 4 KiB" if target.metric == LONE else "the lower of disk and loopback", "x"
            limit = figures.BY_KEY[target.metric].limit(limits) if limits else None
            other = None if own is None or limit is None else [limit] * len(own)
        else:
            against, unit = f"against {labels.get(target.to, target.to)}", "x"
            other = values(target, target.to)
        found = stats.ratio(own, other) if own and other else None
        checked.append(
            {
                "work": target.work,
                "scenario": target.scenario,
                "metric": target.metric,
                "to": target.to,
                "against": against,
                "unit": unit.replace("x", "\u00d7"),
                "wanted": f"{target.sign} {target.bound:g}{unit.replace('x', chr(0xD7))}",
                **(vars(found) if found else figures.EMPTY),
                "verdict": stats.verdict(found, target.sign, target.bound),
            }
        )
    return checked
