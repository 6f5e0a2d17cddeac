// Searches the manual by section, with Lunr. The static site runs this in a worker, so it must not
// use the DOM.

/**
 * The text below one heading, as tools/manual.py writes it. For a row of a table in the reference,
 * `row` and `heading` are its first cell.
 * @typedef {{path: string, title: string, heading: string, anchor: string, text: string,
 *   code: string, row: string}} Section
 */
/** @typedef {{text: string, marked: boolean}[]} Snippet */
/** @typedef {{section: Section, snippet: Snippet}} Result */

const FIELDS = { heading: 2, title: 1, text: 1.5, code: 0.5 };
// Tables for look-up have nearly every word, and would hide the page that teaches the task.
const LOOK_UP = /^(reference|internals|glossary|quirks)\b/;
// These pages repeat everyday words for a special subject, which a query must name to mean them.
const SPECIAL = /^migrate\/\w+|^regions\/\w+|mesh|agent|sdk-\w+/;
const LOOK_UP_WEIGHT = 0.4,
  SPECIAL_WEIGHT = 0.6,
  RELATED_WEIGHT = 0.6,
  PAGE_WEIGHT = 0.5;
const RESULTS_MAX = 20,
  RESULTS_PER_PAGE = 3,
  QUERY_WORDS_MAX = 24,
  SNIPPET_WORDS = 30;

// The verb "roll back" is one word, so that it finds the noun "rollback". So are other phrases
// whose parts would mislead.
const WORD = new RegExp(
  "\\b(?:roll(?:s|ed|ing)? (?:back|out)|(?:back|set|look) up|fail(?:s|ed)? over|" +
    "(?:log|sign)(?:g?ed)? (?:in|out)|shut down|read[ -]only|data cent(?:er|re)s?|" +
    "make sure|for good|\\p{L}+n['’]t)\\b|[\\p{L}\\p{N}]+",
  "giu",
);
/** Words that mean the same, but have different stems. Each counts as the first of its group. */
const SAME = new Map(
  [
    "config configuration configurations",
    "certificate cert certs",
    "environment env envs",
    "variable var vars",
    "kubernetes k8s",
    "postgresql postgres",
    "database db",
    "production prod",
    "application app apps",
    "authentication auth",
    "repository repo",
    "datacenter datacenters datacentre datacentres",
    "login signin",
    "logout signout",
    "permanently forgood forever",
    "lose lost loss",
    "forget forgot forgotten",
    "die dead died dies",
    "break broke broken",
    "write wrote written",
    "keep kept",
    "hold held holder",
    "send sent",
    "steal stolen",
    "leave left",
    "fail failure failures",
    "expire expiry",
    "recover recovery",
    "revoke revocation",
    "delete deletion deletions",
    "old older",
    "new newer",
    "large larger big",
    "slow slower slowly",
  ].flatMap((group) => group.split(" ").map((word, _, [first]) => [word, first])),
);
/** Words that people use for each other. One in a query also finds the others, with less weight. */
const RELATED = [
  "node member server",
  "host machine server",
  "setting config",
  "change update edit modify",
  "undo revert rollback",
  "lose forget",
  "delete remove",
  "permanently destroy erase",
  "maximum max limit largest",
  "large size",
  "ssl https tls",
  "access permission",
  "colleague teammate employee person people user",
  "approve review",
  "turn switch toggle enable",
  "enable setup configure",
  "crash die down outage unreachable lose",
  "create add new",
  "see show list view",
  "reject refuse deny block prevent",
  "invalid wrong bad",
  "notify alert warn",
  "restart reboot",
  "migrate move import",
  "percent percentage",
  "gradually wave canary",
  "temporary dynamic",
  "script pipeline ci",
  "datacenter region",
  "compare diff difference",
  "verify check test validate",
  "several multiple",
  "split partition",
  "memory ram",
  "openapi swagger",
].map((words) => words.split(" "));
// Lunr ignores these words, but "switch a flag off", "who changed it" and "no leader" need them.
const MEANINGFUL = new Set(["off", "who", "no"]);
const FILLER = new Set(
  (
    "confman s t m without want need way possible much many happen happens makesure getting " +
    "someone something anymore now still good best really please"
  ).split(" "),
);

export class ManualIndex {
  /** @param {any} lunr @param {Section[]} sections */
  constructor(lunr, sections) {
    this.lunr = lunr;
    this.sections = sections;
    /** @type {Map<string, string>} */
    this.stems = new Map();
    const builder = new lunr.Builder();
    builder.tokenizer = (/** @type {string} */ text) => this.terms(text).map((x) => this.token(x));
    builder.b(0.5);
    for (const [name, boost] of Object.entries(FIELDS)) builder.field(name, { boost });
    sections.forEach((section, id) => {
      // A path such as migrate/consul.md often has a word that the title lacks.
      const title = `${section.title} ${section.path.replace(/\.md$/, "")}`;
      builder.add({ ...section, id, title });
    });
    this.index = builder.build();
  }

  /** @param {string} text */
  token(text) {
    return new this.lunr.Token(text);
  }

  /**
   * Returns the stem of a word, or "" if the search ignores the word.
   * @param {string} word
   * @returns {string}
   */
  stem(word) {
    const known = this.stems.get(word);
    if (known !== undefined) return known;
    // Joins the parts of a phrase, and drops words such as "doesn't".
    const lower = word.toLowerCase().replace(/(s|ged|ed|ing)?[ -]|^.+n['’]t$/, "");
    const token = this.token(SAME.get(lower) || lower);
    const counts = MEANINGFUL.has(lower) || (!FILLER.has(lower) && this.lunr.stopWordFilter(token));
    const stem = counts ? String(this.lunr.stemmer(token)) : "";
    this.stems.set(word, stem);
    return stem;
  }

  /** @param {string} text */
  terms(text) {
    return (text.match(WORD) || []).map((x) => this.stem(x)).filter(Boolean);
  }

  /**
   * Finds the sections that have a term. With `guess`, an unknown term counts as unfinished or
   * misspelled.
   * @param {string} term @param {boolean} guess
   * @returns {{ref: string, score: number, matchData: {metadata: object}}[]}
   */
  lookUp(term, guess) {
    /** @type {object[]} */
    const attempts = [{}, { wildcard: this.lunr.Query.wildcard.TRAILING }];
    if (term.length > 3 && term.length < 30) attempts.push({ editDistance: 1 });
    for (const options of guess ? attempts : [{}]) {
      const hits = this.index.query((/** @type {any} */ query) => query.term(term, options));
      if (hits.length) return hits;
    }
    return [];
  }

  /**
   * Scores the sections that have a term, or a word that is related to it.
   * @param {string} term
   * @param {Set<string>} matched gets the stems that were found
   */
  scoreTerm(term, matched) {
    const related = RELATED.map((x) => x.map((y) => this.stem(y))).filter((x) => x.includes(term));
    /** @type {Map<Section, number>} */
    const scores = new Map();
    for (const stem of new Set([term, ...related.flat()]))
      for (const hit of this.lookUp(stem, related.length === 0)) {
        const section = this.sections[Number(hit.ref)];
        const score = hit.score * (stem === term ? 1 : RELATED_WEIGHT);
        scores.set(section, Math.max(score, scores.get(section) || 0));
        for (const found of Object.keys(hit.matchData.metadata)) matched.add(found);
      }
    return scores;
  }

  /**
   * Scores the sections that have any of the terms. A question has words that its answer lacks, so
   * no term is required; but a section gains by having more of the terms, above all rare ones,
   * and by being on a page that has them.
   * @param {string[]} terms @param {Set<string>} matched
   */
  score(terms, matched) {
    /** @type {Map<Section, {sum: number, covered: number}>} */
    const found = new Map();
    /** @type {Map<string, number>} */
    const pages = new Map();
    for (const term of new Set(terms)) {
      const scores = this.scoreTerm(term, matched);
      const rarity = Math.log(1 + this.sections.length / scores.size);
      /** @type {Map<string, number>} */
      const inPage = new Map();
      for (const [section, score] of scores) {
        const { sum, covered } = found.get(section) || { sum: 0, covered: 0 };
        found.set(section, { sum: sum + score, covered: covered + rarity });
        // Each further section that has the term adds less to its page.
        inPage.set(section.path, Math.hypot(score, inPage.get(section.path) || 0));
      }
      for (const [path, score] of inPage) pages.set(path, score + (pages.get(path) || 0));
    }
    return [...found].map(([section, { sum, covered }]) => {
      // The entries of a page for look-up have nothing to do with each other.
      const page = LOOK_UP.test(section.path) ? sum : pages.get(section.path) || 0;
      const score = (sum + PAGE_WEIGHT * page) * covered * this.weight(section, terms);
      return { section, score };
    });
  }

  /**
   * Returns a factor that favours the pages for everyday tasks.
   * @param {Section} section @param {string[]} terms
   */
  weight({ path }, terms) {
    if (LOOK_UP.test(path)) return LOOK_UP_WEIGHT;
    const subject = path.match(SPECIAL)?.[0];
    return subject && !this.terms(subject).some((x) => terms.includes(x)) ? SPECIAL_WEIGHT : 1;
  }

  /**
   * Returns a factor that favours a heading that says little else than the query, and a text in
   * which the terms stand together, as they do in the name of an option or in an error message.
   * @param {Section} section @param {string[]} terms
   */
  closeness(section, terms) {
    const heading = this.terms(section.heading);
    const text = ` ${[...heading, ...this.terms(`${section.text} ${section.code}`)].join(" ")} `;
    const pairs = terms.slice(1).filter((term, i) => text.includes(` ${terms[i]} ${term} `));
    const shared = heading.filter((x) => terms.includes(x)).length;
    return (
      1 +
      (0.5 * pairs.length) / Math.max(1, terms.length - 1) +
      (0.5 * shared) / Math.max(heading.length, terms.length) +
      (heading.join() === terms.join() ? 2.5 : 0)
    );
  }

  /**
   * Returns the passage of a section that has the most of the stems.
   * @param {Section} section @param {Set<string>} stems
   * @returns {Snippet}
   */
  snippet(section, stems) {
    const inProse = this.terms(`${section.heading} ${section.text}`).some((x) => stems.has(x));
    const text = (inProse && section.text) || section.code || section.text;
    const words = [...text.matchAll(WORD)].map((x) => ({
      start: x.index || 0,
      end: (x.index || 0) + x[0].length,
      stem: stems.has(this.stem(x[0])) && this.stem(x[0]),
    }));
    let first = 0,
      most = 0;
    words.forEach((word, i) => {
      // A passage starts shortly before a match, with a sentence if it can.
      const starts = i === 0 || /[.;:] $/.test(text.slice(words[i - 1].end, word.start));
      const soon = words.slice(i, i + SNIPPET_WORDS / 2).some((x) => x.stem);
      if (i > 0 && !(starts ? soon : words[i + 5]?.stem)) return;
      const inside = words.slice(i, i + SNIPPET_WORDS).filter((x) => x.stem);
      const worth = new Set(inside.map((x) => x.stem)).size + (starts ? 0.5 : 0);
      if (worth > most) [first, most] = [i, worth];
    });
    const shown = words.slice(first, first + SNIPPET_WORDS);
    let at = first ? shown[0].start : 0;
    const snippet = [{ text: Number.isInteger(most) && first ? "… " : "", marked: false }];
    for (const word of shown.filter((x) => x.stem)) {
      snippet.push({ text: text.slice(at, word.start), marked: false });
      snippet.push({ text: text.slice(word.start, (at = word.end)), marked: true });
    }
    const more = first + SNIPPET_WORDS < words.length;
    const rest = more ? `${text.slice(at, shown[shown.length - 1].end)} …` : text.slice(at);
    return [...snippet, { text: rest, marked: false }];
  }

  /**
   * Returns the best sections for some words or a whole question.
   * @param {string} query
   * @returns {Result[]}
   */
  search(query) {
    const terms = this.terms(query).slice(0, QUERY_WORDS_MAX);
    /** @type {Set<string>} */
    const matched = new Set();
    /** @type {(a: {score: number}, b: {score: number}) => number} */
    const bestFirst = (a, b) => b.score - a.score;
    const ranked = this.score(terms, matched)
      .sort(bestFirst)
      .slice(0, 5 * RESULTS_MAX)
      .map((x) => ({ ...x, score: x.score * this.closeness(x.section, terms) }))
      .sort(bestFirst)
      .map((x) => x.section);
    return ranked
      .filter((x) => ranked.filter((y) => y.path === x.path).indexOf(x) < RESULTS_PER_PAGE)
      .slice(0, RESULTS_MAX)
      .map((section) => ({ section, snippet: this.snippet(section, matched) }));
  }
}
