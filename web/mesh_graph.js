// Draws the service dependency graph in columns, with callers to the left of the services they
// call.
import { h, svg } from "./dom.js";
import { address } from "./view.js";

const [WIDTH, HEIGHT, COLUMN, ROW, LETTERS] = [160, 32, 232, 44, 20];
const TAIL = 7; // letters kept at the end of a long name

/** @typedef {{from: string, service: string}} Call */

/** @type {(name: string) => string} */
export const short = (name) => name.replace(/^default\//, "");

/**
 * Places each service to the right of all its callers. The edge that closes a cycle is ignored.
 * @param {Call[]} calls
 */
function layout(calls) {
  /** @type {Map<string, {column: number, row: number}>} */
  const places = new Map();
  /** @type {number[]} */
  const rows = [];
  /** @type {(name: string) => number} */
  const columnOf = (name) => {
    const place = places.get(name) || { column: -1, row: 0 };
    if (places.has(name)) return place.column;
    places.set(name, place);
    const callers = calls.filter((x) => x.service === name).map((x) => columnOf(x.from));
    place.column = Math.max(-1, ...callers) + 1;
    place.row = rows[place.column] || 0;
    rows[place.column] = place.row + 1;
    return place.column;
  };
  calls.forEach((x) => columnOf(x.service));
  return { places, rows };
}

/** @type {(calls: Call[], toneOf: (name: string) => string) => HTMLElement} */
export function graph(calls, toneOf) {
  const { places, rows } = layout(calls);
  const most = Math.max(...rows);
  const corners = Object.fromEntries(
    [...places].map(([name, { column, row }]) => [
      name,
      [column * COLUMN + 1, (row + (most - rows[column]) / 2) * ROW + 1],
    ]),
  );
  const arrows = calls
    .filter((x) => x.from !== x.service)
    .map(({ from, service }) => {
      const [[x1, y1], [x2, y2]] = [corners[from], corners[service]];
      const [start, end, bend] = [y1 + HEIGHT / 2, y2 + HEIGHT / 2, x2 - (COLUMN - WIDTH) / 2];
      const curve = `M${x1 + WIDTH},${start}C${bend},${start} ${bend},${end} ${x2},${end}`;
      return svg("path", { d: `${curve}m-6,-4l6,4l-6,4` });
    });
  const boxes = Object.entries(corners).map(([name, [x, y]]) => {
    const text = short(name);
    return svg(
      "a",
      { href: address("mesh", { service: name }), class: toneOf(name) },
      svg("title", {}, text),
      svg("rect", { x, y, width: WIDTH, height: HEIGHT, rx: 6 }),
      svg(
        "text",
        { x: x + 8, y: y + 20 },
        text.length > LETTERS
          ? `${text.slice(0, LETTERS - TAIL - 1)}…${text.slice(-TAIL)}`
          : text,
      ),
    );
  });
  const size = {
    width: (rows.length - 1) * COLUMN + WIDTH + 2,
    height: (most - 1) * ROW + HEIGHT + 2,
  };
  return h("div", { class: "padded mesh-graph wide-only" }, svg("svg", size, arrows, boxes));
}
