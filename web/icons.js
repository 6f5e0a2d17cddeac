// The icons, as SVG paths in a 24 by 24 box.

/** @type {Record<string, string>} */
export const ICONS = {
  overview: "M3 12h4l3 8 4-16 3 8h4",
  projects: "M3 6h7l2 2h9v11H3Z",
  configs: "M4 6h16M4 12h16M4 18h10",
  flags: "M5 21V4M5 4h12l-2 4 2 4H5",
  secrets: "M7 11V8a5 5 0 0 1 10 0v3M5 11h14v9H5ZM12 15v2",
  drafts: "M4 20h4L19 9l-4-4L4 16ZM13 7l4 4",
  deliveries: "M4 12h6M14 6h6M14 12h6M14 18h6M10 12V6h4M10 12v6h4",
  services: "M4 5h16v6H4ZM4 13h16v6H4ZM7.5 8h.01M7.5 16h.01",
  certificates: "M12 15a6 6 0 1 0 0-12 6 6 0 0 0 0 12ZM8.5 14 7 21l5-2 5 2-1.5-7",
  rules: "M12 3l8 3v6c0 4.5-3.4 7.6-8 9-4.6-1.4-8-4.5-8-9V6ZM8.5 12l2.5 2.5 4.5-5",
  quotas: "M4 18a8 8 0 1 1 16 0M12 18l4-6",
  settings: "M4 7h16M4 17h16M9 4v6M15 14v6",
  audit: "M5 4h14v16H5ZM8.5 9h7M8.5 13h7M8.5 17h4",
  access: "M12 12a4 4 0 1 0 0-8 4 4 0 0 0 0 8ZM4 21c0-4 4-6 8-6s8 2 8 6",
  theme: "M21 13A9 9 0 1 1 11 3a7 7 0 0 0 10 10Z",
  search: "M11 18a7 7 0 1 0 0-14 7 7 0 0 0 0 14ZM20 20l-4-4",
  door: "M14 4h5v16h-5M4 12h11M11 8l4 4-4 4",
  timeline: "M4 12a8 8 0 1 0 3-6.2L4 9M4 4v5h5M12 8v4l3 2",
  rollouts: "M3 20h5v-5h5v-5h5V5h3",
  regions: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18ZM3 12h18M12 3c-5 5-5 13 0 18 5-5 5-13 0-18",
  mesh: "M10 3h4v4h-4ZM3 17h4v4H3ZM17 17h4v4h-4ZM11 7 6 17M13 7l5 10M7 19h10",
  sinks: "M10 5H4v14h6M9 12h12M17 8l4 4-4 4",
  notifications: "M6 17v-6a6 6 0 0 1 12 0v6M4 17h16M10 21h4",
  keys: "M8 20a4 4 0 1 0 0-8 4 4 0 0 0 0 8ZM11 13l9-9M16 8l3 3",
  sun:
    "M12 16a4 4 0 1 0 0-8 4 4 0 0 0 0 8ZM12 2v2M12 20v2M2 12h2M20 12h2" +
    "M5 5l1 1M18 18l1 1M5 19l1-1M18 6l1-1",
  clock: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18ZM12 7v5l3 2",
  link: "M9 8H7a4 4 0 0 0 0 8h2M15 8h2a4 4 0 0 1 0 8h-2M8 12h8",
  import: "M12 4v11M8 11l4 4 4-4M5 20h14",
  plus: "M12 5v14M5 12h14",
  close: "M6 6l12 12M18 6 6 18",
  check: "M5 13l4 4L19 7",
  arrow: "M5 12h14M14 7l5 5-5 5",
  up: "M7 14l5-5 5 5",
  down: "M7 10l5 5 5-5",
  right: "M10 7l5 5-5 5",
  more: "M4 6h16M4 12h16M4 18h16",
  string: "M6 6h12M12 6v13",
  number: "M10 5 8 19M16 5l-2 14M5 9h14M5 15h14",
  boolean: "M8 7h8a5 5 0 0 1 0 10H8A5 5 0 0 1 8 7ZM16 11v2",
  json: "M9 5C5 5 9 12 4 12c5 0 1 7 5 7M15 5c4 0 0 7 5 7-5 0-1 7-5 7",
  bytes: "M5 7h5v10H5ZM15 8l2-1v10",
};

const CIRCLE = "M12 22a10 10 0 1 0 0-20 10 10 0 0 0 0 20Z";
/**
 * For each state, the outline of its icon and the symbol inside it.
 * @type {Record<string, string[]>}
 */
export const STATES = {
  good: [CIRCLE, "M8 12l3 3 5-6"],
  warn: ["M12 1l12 21H0Z", "M12 9v5M12 18v.1"],
  bad: ["M8 2h8l6 6v8l-6 6H8l-6-6V8Z", "M9 9l6 6M15 9l-6 6"],
  hold: [CIRCLE, "M9.5 9v6M14.5 9v6"],
  idle: [CIRCLE],
};
