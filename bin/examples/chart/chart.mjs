// Draws the last minute of the event stream as an SVG line chart.
const { document, EventSource, requestAnimationFrame } = globalThis;

const HISTORY_MS = 60_000;
const PLOT = { left: 50, right: 850, top: 10, bottom: 400 };
const COLORS = ["#2f7ed8", "#c96500", "#12916a"];
const chart = document.getElementsByTagName("svg")[0];
const caption = document.getElementsByTagName("p")[0];

/** @type {{time: number, rates: Record<string, number>}[]} */
let samples = [];
let drawPending = false;

/**
 * @param {string} tag
 * @param {Record<string, string | number>} attributes
 */
function add(tag, attributes, text = "") {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  element.textContent = text;
  chart.append(element);
}

function draw() {
  drawPending = false;
  const latest = samples[samples.length - 1];
  const rateMax = Math.ceil(Math.max(1, ...samples.flatMap((sample) => Object.values(sample.rates))) / 200) * 200;
  const x = (/** @type {number} */ ageMs) => PLOT.right - (ageMs / HISTORY_MS) * (PLOT.right - PLOT.left);
  const y = (/** @type {number} */ rate) => PLOT.bottom - (rate / rateMax) * (PLOT.bottom - PLOT.top);

  chart.replaceChildren();
  for (let rate = 0; rate <= rateMax; rate += rateMax / 4) {
    add("line", { x1: PLOT.left, x2: PLOT.right, y1: y(rate), y2: y(rate) });
    add("text", { x: PLOT.left - 8, y: y(rate) + 4, "text-anchor": "end" }, String(rate));
  }
  for (let ageMs = 0; ageMs <= HISTORY_MS; ageMs += 10_000) {
    add("text", { x: x(ageMs), y: PLOT.bottom + 22, "text-anchor": "middle" }, ageMs ? `−${ageMs / 1000} s` : "latest");
  }
  Object.entries(latest.rates).forEach(([service, rate], index) => {
    const color = COLORS[index % COLORS.length];
    const points = samples.map((sample) => `${x(latest.time - sample.time)},${y(sample.rates[service] ?? 0)}`);
    add("polyline", { points: points.join(" "), stroke: color });
    add("text", { x: PLOT.right + 8, y: y(rate) + 4, fill: color }, `${service} ${rate}`);
  });
}

// EventSource reconnects by itself, and then sends the last offset that it received as Last-Event-ID.
const events = new EventSource("events");
events.onmessage = (/** @type {MessageEvent<string>} */ event) => {
  const latest = JSON.parse(event.data);
  samples = [...samples.filter((sample) => sample.time >= latest.time - HISTORY_MS), latest];
  caption.textContent = `Generated data, live from Millrace at offset ${event.lastEventId}`;
  if (!drawPending) requestAnimationFrame(draw);
  drawPending = true;
};
events.onerror = () => {
  caption.textContent = events.readyState === EventSource.CLOSED ? "Disconnected; reload the page" : "Disconnected; reconnecting";
};
