// Live throughput, latency and resources of the cluster, its nodes and their cores.

import { events, poll } from "../api.js";
import { charts, rangeTabs, TRAFFIC } from "../chart.js";
import { badge, bar, card, h, heading, muted, notice, row, spread, stack, stats, update, warnings } from "../dom.js";
import { atLeast, byteRate, bytes, count, counted, decimal, duration, millis, percent, rate, since } from "../format.js";
import { href, link } from "../route.js";
import { number, table, text } from "../table.js";
import { byUrgency, HOT_CPU, nodeColumns, settingsLink, state } from "./nodes.js";

/** @import { Chart } from "../chart.js" */
/** @import { Column } from "../table.js" */
/** @import { Cluster, ClusterNode, Latency, Load, Shard, View } from "../types.js" */

/** A larger cluster has no card for each node, and lists only this many. */
const NODES_SHOWN_MAX = 5;
/** A larger cluster shows each node's busiest core, and the others on request. */
const CORES_SHOWN_MAX = 32;

/** @param {string} title @param {string} name @returns {Chart} */
const latencyChart = (title, name) => ({ title, format: millis, lines: { p50: `${name}_p50_ms`, p99: `${name}_p99_ms`, "p99.9": `${name}_p999_ms` } });

/** @type {Chart[]} */
const CHARTS = [
  ...TRAFFIC,
  { title: "CPU", format: decimal, lines: { cores: "cpu" } },
  latencyChart("Produce latency", "produce"),
  latencyChart("Fetch latency", "fetch"),
  latencyChart("Flush latency", "flush"),
];

/** @type {Chart} */
const ERRORS = { title: "Errors", format: rate, lines: { produce: "produce_errors_per_second", fetch: "fetch_errors_per_second", other: "other_errors_per_second" } };

/** Rejecting a request is fast, so a node that writes nothing would show its best latency. @param {Load} load */
const produceLatency = (load) => (load.errors_per_second.produce && !load.records_in_per_second ? null : load.produce);

/** @param {boolean} isBad @param {string} figure */
const alarming = (isBad, figure) => (isBad ? h("span", { class: "toned critical" }, figure) : figure);

/** @param {Latency} latency */
const percentiles = (latency) => latency && `p50 ${decimal(latency.p50_ms)} · p99.9 ${decimal(latency.p999_ms)}`;

/** @param {View} view @param {number} node @returns {Column<Shard>[]} */
const coreColumns = (view, node) => [
  text("Core", ({ shard, stalled, stalls }) => [
    link(`Core ${shard}`, ["now"], { range: view.params.range, node, shard }),
    stalled ? badge("critical", "stalled") : stalls > 0 && badge("warning", counted(stalls, "stall")),
  ]),
  text("CPU", ({ cpu }) => [bar(cpu, "CPU", cpu >= HOT_CPU && "critical"), percent(cpu)]),
  number("In", (core) => byteRate(core.bytes_in_per_second)),
  number("Out", (core) => byteRate(core.bytes_out_per_second)),
  number("Produce p99", (core) => millis(produceLatency(core)?.p99_ms)),
  number("Fetch p99", (core) => millis(core.fetch?.p99_ms)),
  number("Flush p99", (core) => millis(core.flush?.p99_ms)),
  number("Connections", (core) => count(core.connections)),
  text("Hottest partitions", ({ hottest }) => hottest.map(({ topic, partition }) => link(`${topic}-${partition}`, ["topics", topic, "partitions"]))),
];

/** A cell for each core, darker when busier. @param {View} view @param {number} node @param {Shard[]} cores */
function coreGrid(view, node, cores) {
  const cell = (/** @type {Shard} */ { shard, cpu, stalled }) => {
    const shade = stalled || cpu >= HOT_CPU ? "hot" : `load-${Math.floor((4 * cpu) / HOT_CPU)}`;
    return h("a", { class: shade, href: href(["now"], { range: view.params.range, node, shard }), title: `Core ${shard}: ${stalled ? "stalled" : percent(cpu)}` }, shard);
  };
  return h("nav", { class: "cores", "aria-label": `CPU by core of node ${node}` }, cores.map(cell));
}

/** @param {View} view @param {ClusterNode} one @param {number} nowMs @param {boolean} showsAllCores */
function nodeCard(view, one, nowMs, showsAllCores) {
  const { node, address, rack, status, shard_count: coreCount } = one;
  const open = (/** @type {string} */ label) => link(label, ["now"], { range: view.params.range, node });
  const version = status ? `${status.version} (${status.commit})` : undefined;
  const facts = [address, rack && `rack ${rack}`, status && `version ${version} · up ${duration(Math.max(0, nowMs - status.started_ms) / 1000)}`];
  const head = spread(row(h("h2", {}, open(`Node ${node}`)), state(one), view.session.cluster_operations.includes("describe_configs") && settingsLink(one)), muted(facts.filter(Boolean).join(" · ")));
  if (!status) return card(head);
  const busiest = status.shards.reduce((a, b) => (b.cpu > a.cpu ? b : a));
  const cores = status.shards.filter((core) => showsAllCores || core === busiest || core.stalled);
  const fullIn = status.disk_full_in_seconds;
  return card(
    head,
    stats([
      ["In", byteRate(status.bytes_in_per_second), `out ${byteRate(status.bytes_out_per_second)}`],
      ["Produce p99", millis(produceLatency(status)?.p99_ms), percentiles(produceLatency(status))],
      ["Fetch p99", millis(status.fetch?.p99_ms), percentiles(status.fetch)],
      ["Flush p99", millis(status.flush?.p99_ms), percentiles(status.flush)],
      ["Memory", bytes(status.memory_bytes), `of ${bytes(status.memory_limit_bytes)}`],
      ["Cache", bytes(status.cache_bytes), `of ${bytes(status.cache_limit_bytes)}`],
      ["Disk free", bytes(status.disk_free_bytes), status.disk_full ? badge("critical", "full") : fullIn !== null && `full in ${duration(fullIn)}`],
    ]),
    !view.params.node && cores.length < status.shards.length && status.shards.length === coreCount && coreGrid(view, node, status.shards),
    table(`Cores of node ${node}`, coreColumns(view, node), cores),
    cores.length < Number(coreCount) && row(open(`All ${coreCount} cores`)),
  );
}

/** @param {Cluster} cluster */
function totals(cluster) {
  const statuses = cluster.nodes.flatMap(({ status }) => status ?? []);
  const worst = (/** @type {"produce" | "fetch"} */ name) => {
    const known = statuses.flatMap((status) => (name === "produce" ? produceLatency(status) : status.fetch)?.p99_ms ?? []);
    return millis(known.length ? Math.max(...known) : null);
  };
  const { total, offline, under_replicated, below_minimum } = cluster.partitions;
  const slowest = statuses.length > 1 && "slowest node";
  const isPartial = cluster.warnings.length > 0;
  const errors = statuses.map((status) => status.errors_per_second);
  const [failed, failedProduce] = errors.reduce(([all, own], { produce, fetch, other }) => [all + produce + fetch + other, own + produce], [0, 0]);
  return stats([
    ["Produced", atLeast(isPartial, byteRate(cluster.bytes_in_per_second)), `${decimal(cluster.records_in_per_second)} records/s`],
    ["Consumed", atLeast(isPartial, byteRate(cluster.bytes_out_per_second)), `${decimal(cluster.records_out_per_second)} records/s`],
    ["Errors", alarming(failedProduce > 0, atLeast(isPartial || errors.length < statuses.length, rate(failed))), `${rate(failedProduce)} of produce`],
    ["Produce p99", worst("produce"), failedProduce > 0 ? badge("critical", "requests fail") : slowest],
    ["Fetch p99", worst("fetch"), slowest],
    ["Nodes", alarming(statuses.length < cluster.nodes.length, `${statuses.length} of ${cluster.nodes.length}`), counted(cluster.nodes.reduce((sum, node) => sum + Number(node.shard_count), 0), "core")],
    ["Offline partitions", alarming(offline > 0, count(offline)), `of ${count(total)}`],
    ["Under-replicated", h("span", { class: under_replicated > 0 && "toned warning" }, count(under_replicated)), below_minimum > 0 ? badge("critical", `${count(below_minimum)} below min. ISR`) : "partitions"],
    ["Connections", atLeast(isPartial, count(statuses.reduce((sum, status) => sum + status.connections, 0)))],
  ]);
}

/** @param {ClusterNode[]} nodes */
function outages(nodes) {
  const banner = (/** @type {ClusterNode[]} */ affected, /** @type {string} */ ofOne, /** @type {string} */ ofSeveral) => {
    if (affected.length === 0) return null;
    const subject = affected.length > 1 ? `Nodes ${affected.map(({ node }) => node).join(", ")} ${ofSeveral}` : `Node ${affected[0].node} (${affected[0].address}) ${ofOne}`;
    const times = affected.flatMap((node) => node.offline_since_ms ?? []);
    const when = times.length === affected.length && `${times.length > 1 ? ", the latest" : ""} ${since(Math.max(...times))}`;
    return notice("critical", subject, when, ". ", link("See what is at risk", ["risks"]));
  };
  const noQuorum = "cannot reach the metadata quorum";
  return [
    banner(nodes.filter(({ status }) => status?.isolated), noQuorum, noQuorum),
    banner(nodes.filter(({ status, online, offline_since_ms }) => !status && (!online || offline_since_ms !== null)), "is offline", "are offline"),
  ];
}

/** The nodes that need attention come first. @param {View} view @param {Cluster} cluster */
function nodeSummary(view, { nodes, partitions: { reassigning } }) {
  const links = [
    nodes.length > NODES_SHOWN_MAX && link(`All ${nodes.length} nodes`, ["nodes"]),
    reassigning > 0 && link(`${counted(reassigning, "reassignment")} in progress`, ["nodes", "reassignments"]),
  ];
  return card(table("Nodes", nodeColumns(view), byUrgency(nodes).slice(0, NODES_SHOWN_MAX)), links.some(Boolean) && h("div", { class: "row spread pager" }, links));
}

/** @param {ClusterNode[]} nodes */
function mirrorLag(nodes) {
  const summaries = nodes.flatMap(({ status }) => status?.mirroring ?? []);
  if (summaries.length === 0) return false;
  const records = summaries.reduce((sum, one) => sum + one.lag_records, 0);
  const seconds = Math.max(...summaries.map((one) => one.lag_seconds));
  const stopped = Math.max(...summaries.map((one) => one.stopped_topics));
  const lag = `Mirror lag: ${counted(records, "record")}, ${summaries.some((one) => one.copying_topics) ? "first copy in progress" : duration(seconds)}. `;
  if (!summaries.some((one) => one.problems)) return muted(lag);
  return notice("warning", lag, stopped > 0 ? `${counted(stopped, "topic")} stopped. ` : "A mirror has a problem. ", link("See what is at risk", ["risks"]));
}

/** @param {ClusterNode[]} nodes */
function tierOutage(nodes) {
  const affected = nodes.filter(({ status }) => status?.tier_problems).length;
  return affected > 0 && notice("warning", `Tiered storage has a problem on ${counted(affected, "node")}. `, link("See what is at risk", ["risks"]));
}

/** @param {View} view */
export function now(view) {
  const { node, shard, range } = view.params;
  const [summary, nodes] = [stack(), stack()];
  const status = poll(view.signal, async () => {
    for await (const cluster of /** @type {AsyncGenerator<Cluster>} */ (events(["live"], node ? { node } : { brief: "true" }, view.signal))) {
      const shown = cluster.nodes;
      const coreCount = shown.reduce((sum, one) => sum + Number(one.shard_count), 0);
      const showsAllCores = Boolean(node) || coreCount <= CORES_SHOWN_MAX;
      const grid = node && coreCount > CORES_SHOWN_MAX && card(spread(h("h2", {}, "CPU by core")), coreGrid(view, shown[0].node, shown[0].status?.shards ?? []));
      update(status);
      update(summary, outages(shown), tierOutage(shown), mirrorLag(shown), warnings(cluster.warnings), !node && card(totals(cluster)), shown.length > 1 && nodeSummary(view, cluster), grid);
      update(nodes, shown.length <= NODES_SHOWN_MAX && byUrgency(shown).map((one) => nodeCard(view, one, cluster.time_ms, showsAllCores)));
      // All tabs of a browser share six connections.
      if (document.hidden) break;
    }
  });
  const title = node ? `Node ${node}${shard ? `, core ${shard}` : ""}` : "Now";
  return [heading(title, rangeTabs(view), node && link("Cluster", ["now"], { range })), status, summary, charts(view, ["history"], shard ? CHARTS : [...CHARTS, ERRORS], { node, shard }), nodes];
}
