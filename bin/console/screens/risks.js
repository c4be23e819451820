// What endangers the cluster, most urgent first.

import { get, poll } from "../api.js";
import { badge, h, heading, muted, notice, row, stack, update, warnings } from "../dom.js";
import { count } from "../format.js";
import { link } from "../route.js";

/** @import { Risk, View } from "../types.js" */

/** @param {Risk} risk */
function riskCard({ severity, summary, advice, group, partitions, partition_count }) {
  const others = partition_count - partitions.length;
  return h(
    "article",
    { class: `card padded stack risk ${severity}` },
    h("h2", {}, badge(severity, severity), " ", summary),
    h("p", {}, advice.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part))),
    group !== null && row(link(group, ["groups", group])),
    partitions.length > 0 &&
      stack(row(partitions.map(({ topic, partition }) => link(`${topic}-${partition}`, ["topics", topic, "partitions"])), others > 0 && muted(`and ${count(others)} more`))),
  );
}

/** @param {View} view */
export function risks(view) {
  const list = stack();
  const status = poll(view.signal, async () => {
    /** @type {{risks: Risk[], warnings: string[]}} */
    const found = await get(["risks"], {}, view.signal).catch((error) => {
      // An outdated all-clear must not stay on the screen.
      update(list);
      throw error;
    });
    const unchecked = warnings(found.warnings.map((why) => `Not everything was checked: ${why}`));
    update(list, found.risks.map(riskCard), unchecked, !found.risks.length && !unchecked.length && notice("good", "Nothing is at risk. All nodes respond, and every replica is in sync."));
  });
  return [heading("At risk"), status, list];
}
