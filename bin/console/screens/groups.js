// The list of groups, with their lag.

import { badge, heading, muted } from "../dom.js";
import { ago, count, duration, lagCount, signed } from "../format.js";
import { link } from "../route.js";
import { listing, longName, number, text } from "../table.js";

/** @import { Column } from "../table.js" */
/** @import { Group, Lag, View } from "../types.js" */

const TOPICS_NAMED_MAX = 2;

/** @param {Group} group */
export const stateBadge = ({ state }) => badge(state === "Stable" ? "good" : state === "Empty" ? "neutral" : "warning", state);

/** @param {Group} group */
export function trend({ lag_per_second: slope, lag }) {
  if (slope === null) return "–";
  return slope === 0 || lag === 0 ? muted("steady") : badge(slope > 0 ? "warning" : "good", `${signed(slope)}/s`);
}

/** @param {Lag} row */
export const lossBadge = ({ deleted_unread: lost }) => Boolean(lost) && badge("critical", `${count(lost)} deleted unread`);

/** @type {Column<Group>[]} */
const COLUMNS = [
  longName("Group", (row) => [link(row.group, ["groups", row.group]), (row.type === "share" || row.type === "streams") && badge("neutral", row.type), lossBadge(row)], "group"),
  number("Lag", lagCount, "lag"),
  number("Time lag", (row) => duration(row.lag_seconds), "lag_seconds"),
  number("Trend", trend, "lag_per_second"),
  text("State", stateBadge),
  number("Members", (row) => count(row.members), "members"),
  number("Last commit", (row) => (row.last_commit_ms === null && row.members > 0 && row.type !== "share" ? badge("warning", "never") : ago(row.last_commit_ms)), "last_commit_ms"),
  longName("Topics", ({ topics }) => [
    topics.slice(0, TOPICS_NAMED_MAX).map(({ topic }) => link(topic, ["topics", topic])),
    topics.length > TOPICS_NAMED_MAX && badge("neutral", `+${topics.length - TOPICS_NAMED_MAX}`),
  ]),
];

/** @param {View} view @param {string} topic Empty for all groups. */
export function groupList(view, topic) {
  const columns = COLUMNS.filter(({ title }) => !topic || !["Trend", "Topics"].includes(title));
  const empty = topic ? "No group subscribes to this topic or has offsets in it" : "No groups";
  return listing(view, { label: "Groups", path: ["groups"], columns, sort: "-lag", params: { topic }, empty });
}

/** @param {View} view */
export const groups = (view) => [heading("Groups"), groupList(view, "")];
