// The client connections of all nodes.

import { badge, h, heading } from "../dom.js";
import { ago, byteRate, count } from "../format.js";
import { listing, longName, number, text } from "../table.js";

/** @import { Column } from "../table.js" */
/** @import { Connection, View } from "../types.js" */

/** @param {number} events */
const flagged = (events) => (events > 0 ? badge("warning", count(events)) : 0);

/** @type {Column<Connection>[]} */
const COLUMNS = [
  longName("Client ID", (row) => row.client_id ?? "–", "client_id"),
  longName("Software", (row) => (row.software ? `${row.software} ${row.software_version}` : "–"), "software"),
  text("User", (row) => row.principal.replace(/^User:/, ""), "principal"),
  text("Address", (row) => [row.address, h("p", { class: "note" }, `node ${row.node}, core ${row.shard}`)], "address"),
  number("In", (row) => byteRate(row.bytes_in_per_second), "bytes_in_per_second"),
  number("Out", (row) => byteRate(row.bytes_out_per_second), "bytes_out_per_second"),
  number("Requests", (row) => count(row.requests), "requests"),
  number("Errors", (row) => [flagged(row.errors), h("p", { class: "note" }, row.last_error?.replaceAll("_", " "))], "errors"),
  number("Throttled", (row) => flagged(row.throttled), "throttled"),
  number("Connected", (row) => ago(row.connected_ms), "connected_ms"),
];

/** @param {View} view */
export const connections = (view) => [
  heading("Connections"),
  listing(view, { label: "Connections", path: ["connections"], columns: COLUMNS, sort: "-bytes_in_per_second", empty: "No clients are connected" }),
];
