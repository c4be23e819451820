// The list of groups, with their lag.

import { badge, heading, muted } from "../dom.js";
import { ago, count, duration, signed } from "../format.js";
import { link } from "../route.js";
import { listing, number, text } from "../table.js";

/** @import { Column } from "../table.js" */
/** @import { Group, View } from "../types.js" */

const TOPICS_NAMED_MAX = 2;

/** @param {Group} group */
export const stateBadge = ({ state }) => badge(state === "Stable" ? "good" : state === "Empty" ? "neutral" : "warning", state);

/** @param {Group} group */
export function trend({ lag_per_second: slope, lag }) {
  if (slope === null) return "–";
  return slope === 0 || lag === 0 ? muted("steady") : badge(slope > 0 ? "warning" : "good", `${signed(slope)}/s`);
}

/** @type {Column<Group>[]} */
const COLUMNS = [
  text("Group", ({ group, type }) => [link(group, ["groups", group]), type === "share" && badge("neutral", type)], "group"),
  number("Lag", (row) => count(row.lag), "lag"),
  number("Time lag", (row) => duration(row.lag_seconds), "lag_seconds"),
  number("Trend", trend, "lag_per_second"),
  text("State", stateBadge),
  number("Members", (row) => count(row.members), "members"),
  number("Last commit", (row) => ago(row.last_commit_ms), "last_commit_ms"),
  text("Topics", ({ topics }) => [
    topics.slice(0, TOPICS_NAMED_MAX).map(({ topic }) => link(topic, ["topics", topic])),
    topics.length > TOPICS_NAMED_MAX && badge("neutral", `+${topics.length - TOPICS_NAMED_MAX}`),
  ]),
];

/** @param {View} view @param {string} topic Empty for all groups. */
export function groupList(view, topic) {
  const columns = COLUMNS.filter(({ title }) => !topic || !["Trend", "Topics"].includes(title));
  const empty = topic ? "No group has committed offsets in this topic" : "No groups";
  return listing(view, { label: "Groups", path: ["groups"], columns, sort: "-lag", params: { topic }, empty });
}

/** @param {View} view */
export const groups = (view) => [heading("Groups"), groupList(view, "")];
