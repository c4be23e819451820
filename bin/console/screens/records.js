// Browses, searches, tails and exports the records of a topic.

import { events, url } from "../api.js";
import { badge, bar, button, card, failure, h, muted, row, spread, stack, update, warnings } from "../dom.js";
import { byteRate, bytes, count, counted, time, TIME_ZONE, withZone } from "../format.js";
import { checkbox, dialog, fields, form, input, select, submit, valuesOf } from "../forms.js";
import { href, remember } from "../route.js";
import { number, table, text } from "../table.js";
import { preview, showRecord } from "./record.js";

/** @import { Column } from "../table.js" */
/** @import { LogRecord, RecordPage, TailPage, View } from "../types.js" */

const TAIL_ROWS_MAX = 200;
const CONDITIONS = ["partition", "key", "header", "text", "json", "aborted"];
const FURTHER_OPTIONS = ["header", "json", "aborted", "budget", "limit"];

/** @param {Record<string, string>} params @param {string[]} names */
const pick = (params, names) => Object.fromEntries(names.map((name) => [name, params[name]]));

/** @param {View} view @returns {Column<LogRecord>[]} */
const columns = (view) => [
  text("Offset", ({ topic, partition, offset, transaction }) => [
    button(String(offset), () => showRecord(view, topic, `${partition}/${offset}`), { class: "link" }),
    transaction && transaction !== "committed" && badge("warning", transaction),
  ]),
  number("Partition", (record) => record.partition),
  text(`Time (${TIME_ZONE})`, (record) => time(record.timestamp)),
  { title: "Key", style: "mono", cell: (record) => preview(record, "key") },
  { title: "Value", style: "mono wide", cell: (record) => preview(record, "value") },
  number("Size", (record) => bytes(record.size_bytes)),
];

/** @param {number[]} partitions */
const offline = (partitions) => (partitions.length ? [`Offline partitions are left out: ${partitions.join(", ")}`] : []);

/** The output of one search or tail. */
class Results {
  /** @type {LogRecord[]} */
  rows = [];

  /** @param {View} view @param {string} topic @param {(params: Record<string, string>) => void} search */
  constructor(view, topic, search) {
    this.view = view;
    this.topic = topic;
    this.search = search;
    this.cancel = new AbortController();
    this.signal = AbortSignal.any([view.signal, this.cancel.signal]);
    this.notes = stack();
    this.status = spread();
    this.body = h("div", {});
  }

  /** @param {string} empty */
  showRows(empty) {
    update(this.body, table("Records", columns(this.view), this.rows, { empty }));
  }

  /** @param {string} label @param {string | null} cursor */
  next(label, cursor) {
    return cursor && button(label, () => this.search({ ...this.view.params, cursor }));
  }

  /** @param {string} label @param {string | null} cursor */
  stopButton(label, cursor) {
    return button(label, () => {
      this.cancel.abort();
      remember(this.view, { live: "" });
      update(this.status, muted(`Stopped with ${counted(this.rows.length, "record")}`), this.next("Continue", cursor));
      this.showRows("No records so far");
    });
  }

  async browse() {
    const { params } = this.view;
    const query = pick(params, [...CONDITIONS, "from", "to", "order", "limit", "budget", "cursor"]);
    const began = performance.now();
    update(this.status, muted("Reading…"), this.stopButton("Cancel", null));
    for await (const page of /** @type {AsyncGenerator<RecordPage>} */ (events(["topics", this.topic, "records"], query, this.signal))) {
      this.rows.push(...page.records);
      const summary = `${counted(this.rows.length, "record")} · ${bytes(page.scanned_bytes)} scanned · ${counted(page.remaining_offsets, "offset")} left`;
      const notes = offline(page.offline_partitions);
      if (page.unreadable_batches) notes.push(`Batches that cannot be decoded were skipped: ${count(page.unreadable_batches)}`);
      if (page.stopped === "budget") notes.push("The search has used its budget before the end. Continue, or narrow it down.");
      update(this.notes, warnings(notes));
      if (page.stopped) {
        update(this.status, muted(summary), this.next(page.stopped === "limit" ? "Next page" : "Continue", page.cursor));
      } else {
        const speed = byteRate((1000 * page.scanned_bytes) / (performance.now() - began));
        const progress = bar(1 - page.remaining_offsets / page.total_offsets, "Progress");
        update(this.status, muted([progress, `${summary} · ${speed}`]), this.stopButton("Cancel", page.cursor));
      }
      this.showRows(page.stopped !== "end" ? "No records so far" : page.total_offsets ? "No records match" : "No records in this range");
    }
  }

  /** Pauses in a hidden tab, because all tabs of a browser share six connections. */
  async tail() {
    let [skipped, hasPaused] = [0, false];
    while (!this.signal.aborted) {
      for await (const page of /** @type {AsyncGenerator<TailPage>} */ (events(["topics", this.topic, "tail"], pick(this.view.params, CONDITIONS), this.signal))) {
        skipped += page.skipped_offsets;
        this.rows = [...page.records.reverse(), ...this.rows].slice(0, TAIL_ROWS_MAX);
        update(this.notes, warnings(offline(page.offline_partitions)), hasPaused && warnings(["Records that arrived while this tab was hidden are left out."]));
        update(this.status, row(badge("good", "live"), skipped > 0 && muted(`${counted(skipped, "offset")} skipped to keep up`)), this.stopButton("Stop", null));
        if (page.records.length || !this.rows.length) this.showRows("Waiting for new records");
        if (document.hidden) break;
      }
      if (!document.hidden) throw new Error("The live tail has ended. Start it again.");
      hasPaused = true;
      await new Promise((resume) => document.addEventListener("visibilitychange", resume, { once: true, signal: this.signal }));
    }
  }

  start() {
    (this.view.params.live ? this.tail() : this.browse()).catch((error) => {
      if (this.signal.aborted) return;
      update(this.status);
      update(this.notes, failure(error));
    });
    return [this.notes, card(this.status, this.body)];
  }
}

/** @param {string} topic @param {Record<string, string>} params */
function exportRecords(topic, params) {
  const download = (/** @type {string} */ label, /** @type {string} */ format) =>
    h("a", { class: "button", download: true, href: url(["topics", topic, "export"], { ...pick(params, [...CONDITIONS, "from", "to"]), format }) }, label);
  dialog(
    "Export records",
    h("p", {}, "The file has every record that matches the last search, not only this page."),
    muted("JSON Lines is exact. CSV is for spreadsheets: text that looks like a formula gets an apostrophe in front."),
    row(download("JSON Lines", "jsonl"), download("CSV", "csv")),
  );
}

/** @param {View} view @param {string} topic */
export function records(view, topic) {
  const { params } = view;
  const output = stack();
  /** @param {Record<string, string>} next */
  const search = (next) => {
    const hadFocus = output.contains(document.activeElement);
    view.params = { ...next, from: withZone(next.from ?? ""), to: withZone(next.to ?? "") };
    history.pushState(null, "", href(view.path, view.params));
    results.cancel.abort();
    results = new Results(view, topic, search);
    output.replaceChildren(...results.start());
    if (hadFocus) results.status.querySelector("button")?.focus();
  };
  let results = new Results(view, topic, search);
  output.append(...results.start());
  const field = (/** @type {string} */ label, /** @type {string} */ name, placeholder = "") => input(label, name, { value: params[name], placeholder });
  const options = form(
    search,
    fields(
      field("Contains", "text", "any text"),
      field("Key equals", "key"),
      field("Partitions", "partition", "all, or 0,3-5"),
      field("From", "from", "offset, time or 15m"),
      field("Before", "to", "offset or time"),
      select("Order", "order", [["", "automatic"], ["newest", "newest first"], ["oldest", "oldest first"]], params.order),
    ),
    h(
      "details",
      { open: FURTHER_OPTIONS.some((name) => params[name]) },
      h("summary", {}, "More options"),
      fields(
        field("Header", "header", "name or name=value"),
        field("JSON field", "json", "items[0].id=7"),
        select("Page size", "limit", [["", "50"], "200", "1000"], params.limit),
        select("Scan at most", "budget", ["64MiB", ["", "1GiB"], "16GiB", "256GiB"], params.budget ?? ""),
        checkbox("Aborted records", "aborted", { checked: Boolean(params.aborted) }),
      ),
    ),
    row(submit("Search"), button("Live tail", () => search({ ...valuesOf(options), live: "true" })), button("Export", () => exportRecords(topic, view.params))),
  );
  if (params.record) showRecord(view, topic, params.record);
  return stack(h("div", { class: "card padded" }, options), output);
}
