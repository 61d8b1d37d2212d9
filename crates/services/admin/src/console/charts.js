// Draws the traffic charts of the overview from the nodes' counters.
"use strict";

const INTERVAL_MS = 3000;
const POINTS = 60;
const series = { sessions: [], messages: [], logins: [] };
let previous = null;

// The increase of a counter per second, over the nodes that have not restarted since the previous sample.
function rate(sample, key) {
  let increase = 0;
  for (const node of sample.nodes) {
    const before = previous.nodes.find((it) => it.node === node.node && it.started === node.started);
    if (before) increase += node[key] - before[key];
  }
  return (increase * 1000) / (sample.time - previous.time);
}

function draw(key, value) {
  const values = series[key];
  values.push(value);
  if (values.length > POINTS) values.shift();
  const top = Math.max(1, ...values);
  const x = (index) => 100 - ((values.length - 1 - index) * 100) / Math.max(5, values.length - 1);
  const figure = document.querySelector(`[data-chart="${key}"]`);
  const points = values.map((it, index) => `${x(index)},${29 - (it / top) * 26}`);
  figure.querySelector("polyline").setAttribute("points", points.join(" "));
  figure.querySelector("output").textContent = value.toLocaleString("en", { maximumFractionDigits: 1 });
}

async function poll() {
  try {
    const response = await fetch("/console/health.json");
    if (!response.ok) throw new Error(response.statusText);
    const sample = { nodes: (await response.json()).nodes, time: performance.now() };
    draw("sessions", sample.nodes.reduce((sum, node) => sum + node.sessions, 0));
    if (previous) for (const key of ["messages", "logins"]) draw(key, rate(sample, key));
    previous = sample;
  } catch {
    for (const output of document.querySelectorAll("[data-chart] output")) output.textContent = "no data";
  }
  setTimeout(poll, INTERVAL_MS);
}

poll();
