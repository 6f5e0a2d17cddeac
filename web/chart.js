// Charts of the last hour, drawn by Chart.js, and sparklines for rows.
import { h, svg, clock } from "./dom.js";

const HOUR_MS = 3600e3,
  SPAN_LEAST_MS = 60e3;

export function sparkline(values) {
  const top = Math.max(1, ...values),
    points = values.map((y, i) => `${(i * 48) / (values.length - 1)},${15 - (y / top) * 14}`);
  return svg(
    "svg",
    { class: "spark", viewBox: "0 0 48 16", "aria-hidden": "true" },
    svg("polyline", { points: points.join(" ") }),
  );
}

// A round number at or above the peak, so that the scale does not tremble.
function roundUp(peak) {
  const unit = 10 ** Math.floor(Math.log10(peak));
  return unit * [1, 2, 5, 10].find((m) => m * unit >= peak * 0.999);
}

/** show(points, marks) draws [{x: ms, y}], and a dashed line for each [{x: ms, name}]. */
export function chart(view, title, format, least) {
  const figure = h("b", {}, "–"),
    canvas = h("canvas", { role: "img", "aria-label": title });
  const [scale, from] = [h("span", { class: "label" }), h("span")];
  const blank = h("span", { class: "hint blank" }, "Not enough data yet");
  const node = h(
    "div",
    { class: "chart" },
    h("p", { class: "with" }, h("span", { class: "hint grow cut" }, title), figure),
    scale,
    h("div", { class: "plot" }, canvas, blank),
    h("p", { class: "with label" }, from, h("span", { class: "end" }, "now")),
  );
  const callbacks = {
    title: ([p]) => clock(p.raw.x, true),
    label: (p) => p.raw.name || format(p.raw.y),
  };
  let drawn = null;
  view.onClose(() => drawn?.destroy());
  node.show = (points, marks = []) => {
    drawn ||= new window.Chart(canvas, {
      type: "line",
      options: {
        animation: false,
        maintainAspectRatio: false,
        elements: { point: { radius: 0 } },
        interaction: { mode: "nearest", axis: "x", intersect: false },
        plugins: { legend: { display: false }, tooltip: { displayColors: false, callbacks } },
      },
    });
    const known = points.filter((p) => p.y !== null),
      top = roundUp(Math.max(least, ...known.map((p) => p.y)));
    const max = points.at(-1)?.x ?? Date.now(),
      min = Math.max(max - HOUR_MS, Math.min(points[0]?.x ?? max, max - SPAN_LEAST_MS));
    const [accent, soft] = [canvas, scale].map((x) => getComputedStyle(x).color);
    blank.hidden = known.length > 1; // a line needs two points
    figure.textContent = known.length ? format(known.at(-1).y) : "–";
    scale.textContent = `scale 0–${format(top).replace(/\.0\b/, "")}`;
    from.textContent = clock(min);
    drawn.options.scales = {
      x: { type: "linear", display: false, min, max },
      y: { display: false, min: 0, max: top },
    };
    drawn.data.datasets = [
      {
        data: known,
        borderWidth: 1.5,
        borderColor: accent,
        backgroundColor: accent.replace("rgb(", "rgba(").replace(")", ", 0.12)"),
        fill: true,
      },
      ...marks
        .filter((m) => m.x >= min)
        .map((m) => ({
          data: [
            { ...m, y: 0 },
            { ...m, x: m.x + 1, y: top },
          ],
          borderWidth: 1,
          borderColor: soft,
          borderDash: [3, 3],
        })),
    ];
    drawn.update();
  };
  return node;
}
