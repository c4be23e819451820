// What endangers the cluster, most urgent first.

import { get, poll } from "../api.js";
import { badge, h, heading, muted, notice, row, stack, update } from "../dom.js";
import { count } from "../format.js";
import { link } from "../route.js";

/** @import { Risk, View } from "../types.js" */

/** @param {Risk} risk */
function riskCard({ severity, summary, advice, partitions, partition_count }) {
  const others = partition_count - partitions.length;
  return h(
    "article",
    { class: `card padded stack risk ${severity}` },
    h("h2", {}, badge(severity, severity), " ", summary),
    h("p", {}, advice.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part))),
    partitions.length > 0 &&
      stack(row(partitions.map(({ topic, partition }) => link(`${topic}-${partition}`, ["topics", topic, "partitions"])), others > 0 && muted(`and ${count(others)} more`))),
  );
}

/** @param {View} view */
export function risks(view) {
  const list = stack();
  const status = poll(view.signal, async () => {
    /** @type {{risks: Risk[]}} */
    const found = await get(["risks"], {}, view.signal).catch((error) => {
      // An outdated all-clear must not stay on the screen.
      update(list);
      throw error;
    });
    update(list, found.risks.length ? found.risks.map(riskCard) : notice("good", "Nothing is at risk. All nodes respond, and every replica is in sync."));
  });
  return [heading("At risk"), status, list];
}
