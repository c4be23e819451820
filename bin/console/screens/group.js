// One group: its offsets, members and lag over time.

import { change, get, poll } from "../api.js";
import { charts, rangeTabs } from "../chart.js";
import { badge, button, card, h, heading, row, stack, stats, update, warnings } from "../dom.js";
import { ago, count, duration, lagCount } from "../format.js";
import { DANGER, prompt, submit } from "../forms.js";
import { go, link, reload, sections } from "../route.js";
import { longName, number, showPage, text } from "../table.js";
import { lossBadge, trend } from "./groups.js";
import { resetOffsets, undoButton } from "./reset.js";

/** @import { Column } from "../table.js" */
/** @import { GroupDetail, GroupOffset, Lag, Member, View } from "../types.js" */

/** @param {GroupOffset} offset */
function committed({ topic, partition, committed_offset: at, log_start_offset: start, log_end_offset: end }) {
  if (at === null) return "none";
  const problem = at < (start ?? at) ? "before the log start" : at > (end ?? at) && "beyond the log end";
  return [link(count(at), ["topics", topic, "records"], { partition, from: at }), problem && badge("warning", problem)];
}

/** @type {Column<Lag & {topic: string}>[]} */
const TOPIC_COLUMNS = [
  longName("Topic", (one) => [link(one.topic, ["topics", one.topic]), lossBadge(one)]),
  number("Lag", lagCount),
  number("Time lag", (one) => duration(one.lag_seconds)),
];

/** @type {Column<GroupOffset>[]} */
const OFFSET_COLUMNS = [
  TOPIC_COLUMNS[0],
  number("Partition", (one) => one.partition),
  number("Committed", committed),
  number("End offset", (one) => count(one.log_end_offset)),
  ...TOPIC_COLUMNS.slice(1),
  number("Last commit", (one) => ago(one.last_commit_ms)),
  text("Client", (one) => one.client_id ?? "–"),
];

/** @type {Column<Member>[]} */
const MEMBER_COLUMNS = [
  text("Client", (member) => member.client_id),
  text("Address", (member) => member.host.replace(/^\//, "")),
  text("Member ID", (member) => member.member_id),
  text("Instance ID", (member) => member.instance_id ?? "–"),
  { title: "Assignment", style: "wrap", cell: ({ assignment }) => Object.entries(assignment ?? {}).map(([topic, own]) => h("p", {}, `${topic}: ${own.join(", ")}`)) },
];

/** @type {Column<Member>[]} */
const TASK_COLUMNS = [
  ...MEMBER_COLUMNS,
  { title: "Tasks", style: "wrap", cell: ({ tasks }) => Object.entries(tasks ?? {}).map(([role, own]) => h("p", {}, `${role}: ${own.join(", ") || "–"}`)) },
];

/** @param {string} name */
function deleteGroup(name) {
  const remove = () => change("DELETE", ["groups", name]).then(() => go(["groups"]));
  prompt(`Delete ${name}`, submit("Delete", DANGER), remove, h("p", {}, "This deletes the group's committed offsets. There is no undo."));
}

/** @param {string} name @returns {Column<{topic: string}>} */
function deleteOffsetsColumn(name) {
  const confirm = (/** @type {string} */ topic) => {
    const remove = () => change("DELETE", ["groups", name, "offsets", topic]).then(() => void reload());
    prompt("Delete offsets", submit("Delete", DANGER), remove, h("p", {}, `This deletes the group's committed offsets in ${topic}. There is no undo.`));
  };
  return text("Action", ({ topic }) => button("Delete offsets", () => confirm(topic), { class: "link" }));
}

/** @param {View} view */
export function group(view) {
  const [, name, tab = "offsets"] = view.path;
  const [actions, summary, list] = [row(), stack(), card()];
  const status = poll(view.signal, async () => {
    /** @type {GroupDetail} */
    const detail = await get(["groups", name], {}, view.signal);
    const may = (/** @type {string} */ operation) => !view.session.read_only && detail.operations.includes(operation);
    update(
      actions,
      detail.dead_letter_topic !== null && link("Dead letters", ["topics", detail.dead_letter_topic, "records"], { header: `__dlq.errors.group=${name}` }),
      may("read") && [button("Reset offsets", () => resetOffsets(view, detail), { class: "primary" }), undoButton(view, detail)],
      may("delete") && button("Delete group", () => deleteGroup(name), { class: "danger" }),
    );
    const figures = stats([
      ["State", detail.state, `${detail.type} group on node ${detail.coordinator}`],
      ["Members", count(detail.members)],
      ["Lag", lagCount(detail), lossBadge(detail) || (detail.lag_per_second !== null && trend(detail))],
      ["Time lag", duration(detail.lag_seconds), "age of the next record"],
      ["Last commit", ago(detail.last_commit_ms)],
    ]);
    update(summary, card(figures), warnings(detail.warnings));
    if (tab === "members") showPage(view, list, "Members", detail.type === "streams" ? TASK_COLUMNS : MEMBER_COLUMNS, detail.member_details);
    else if (tab === "topics") showPage(view, list, "Topics", may("delete") && detail.type !== "share" ? [...TOPIC_COLUMNS, deleteOffsetsColumn(name)] : TOPIC_COLUMNS, detail.topics);
    else showPage(view, list, "Offsets", OFFSET_COLUMNS, detail.offsets);
  });
  const history = () => stack(row(rangeTabs(view)), charts(view, ["groups", name, "history"], [{ title: "Lag", format: count, lines: { records: "lag" } }]));
  const tabs = sections(["groups", name], ["Offsets", "Topics", "Members", "History"], tab);
  return [heading(name, actions, link("Groups", ["groups"])), status, summary, tabs, tab === "history" ? history() : list];
}
