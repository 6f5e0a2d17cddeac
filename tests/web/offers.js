// Runs in the page: presses every enabled button of a screen, and of the dialogs that these open.

// Returns what each press led to. `done` lists labels to skip.
async function pressEverything({ hash, done }) {
  const QUIET_MS = 25,
    DEPTH_MAX = 3;
  const LAST = /^(Delete|Remove|Destroy|Reject|Roll back|Publish|Skip|Take out)/;
  // These send no write: sorting, filters, tabs, and the parts of a form.
  const VIEWING = "th *, [role=columnheader] *, [aria-pressed], [aria-label=Close], fieldset *";
  const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
  const all = (selector, root = document) => [...root.querySelectorAll(selector)];
  const labelOf = (x) => (x.ariaLabel || x.textContent).replace(/\d+/g, "N").trim();
  const isWrite = (x) => x.method !== "GET" && !/dry_run|:explain|:evaluate/.test(x.url);
  const dialogs = () => all("dialog[open]");

  if (!window.traffic) {
    const { fetch } = window,
      traffic = (window.traffic = { open: 0, changes: 0, seen: [] });
    window.fetch = async (url, options = {}) => {
      const { method = "GET" } = options,
        { seen } = traffic;
      traffic.open++;
      try {
        const answer = await fetch(url, options),
          text = await answer.clone().text();
        seen.push({ method, url, status: answer.status, text });
        return answer;
      } finally {
        traffic.open--;
        traffic.changes++;
      }
    };
    new MutationObserver(() => traffic.changes++).observe(document.body, {
      childList: true,
      subtree: true,
    });
  }
  const { traffic } = window;
  async function settle() {
    for (let before; before !== traffic.changes || traffic.open; await sleep(QUIET_MS))
      before = traffic.changes;
  }
  async function reopen() {
    (await import("/ui/unsaved.js")).discardAllUnsaved();
    history.replaceState(history.state, "", hash);
    dispatchEvent(new Event("viewstale"));
    await settle();
  }
  function fill(root) {
    for (const box of all("input, textarea", root)) {
      const isText = /^(text|textarea|password|number)$/.test(box.type);
      if (!isText || box.value || /^Prefix/.test(box.labels[0]?.textContent)) continue;
      box.value = box.type === "number" ? "7" : "tried";
      box.dispatchEvent(new Event("input", { bubbles: true }));
    }
  }
  const offered = () =>
    all(`button:not(${VIEWING})`, document.querySelector(".drawer") ?? all("main")[0]).filter(
      (x) => !x.closest(":disabled, [hidden]"),
    );
  const failures = () =>
    all(".problem:not([hidden]), .verdicts li:has(.bad), .hint.bad, .empty h2")
      .map((x) => x.textContent)
      .filter(Boolean);

  const results = [],
    pressed = new Set(done);
  await reopen();
  for (;;) {
    const left = offered().filter((x) => !pressed.has(labelOf(x)));
    let next = left.find((x) => !LAST.test(labelOf(x))) ?? left[0];
    if (!next) return results;
    const label = labelOf(next),
      before = failures(),
      seen = (traffic.seen = []);
    let depth = 0;
    pressed.add(label);
    while (next && depth < DEPTH_MAX) {
      const from = dialogs().at(-1);
      next.click();
      await settle();
      const top = dialogs().at(-1);
      if (!top || top === from) break;
      depth++;
      fill(top);
      await settle();
      next = all("footer button:not(:first-child)", top).findLast((x) => !x.disabled && !x.hidden);
    }
    const shown = failures().filter((x) => !before.includes(x));
    const denied = seen.filter((x) => x.status === 403 && /permission.denied/.test(x.text));
    results.push({
      label,
      shown,
      wrote: seen.some((x) => isWrite(x) && x.status < 300),
      // A read or a dry run may be refused if the screen then takes another way.
      refused: denied
        .filter((x) => isWrite(x) || shown.some((y) => /permission|You cannot/i.test(y)))
        .map((x) => `${x.method} ${x.url}: ${x.text}`),
    });
    for (const x of all("dialog[open], .alert")) x.remove();
    if (location.hash !== hash) await reopen();
  }
}

module.exports = { pressEverything };
