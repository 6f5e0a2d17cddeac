// read.js discord|teams: reads a request from standard input with the service's libraries, and
// prints its visible text and its links as JSON. Any other markup is an error.
const assert = require("node:assert");
const fs = require("node:fs");

const links = [];

function discord({ content, allowed_mentions, flags, ...others }) {
  const { TextDisplayBuilder } = require("@discordjs/builders");
  const { MessageFlags } = require("discord-api-types/v10");
  const { parse } = require("discord-markdown-parser");
  assert.deepStrictEqual([allowed_mentions, others], [{ parse: [] }, {}]);
  assert.strictEqual(flags, MessageFlags.SuppressEmbeds);
  // The builders have no message, and their text component allows 4,000 characters.
  new TextDisplayBuilder().setContent(content).toJSON();
  assert.ok(content.length <= 2000);
  function visible(node) {
    if (node.type === "br" || node.type === "newline") return "\n";
    if (node.type === "twemoji") return node.name;
    if (node.type === "link") return links.push(node.target), node.content.map(visible).join("");
    assert.strictEqual(node.type, "text", content);
    return node.content;
  }
  return parse(content, "extended").map(visible).join("");
}

function teams({ type, attachments: [{ contentType, content }] }) {
  // The package's entry point cannot be loaded by Node.js, but its bundle can.
  const bundle = { exports: {} };
  const source = fs.readFileSync(`${__dirname}/node_modules/adaptivecards/dist/adaptivecards.js`);
  new Function("module", "exports", "require", source)(bundle, bundle.exports, () => ({}));
  const cards = bundle.exports;
  assert.strictEqual(type, "message");
  assert.strictEqual(contentType, "application/vnd.microsoft.card.adaptive");
  const card = new cards.AdaptiveCard(),
    context = new cards.SerializationContext(cards.Versions.v1_2);
  card.parse(content, context);
  assert.strictEqual(context.eventCount, 0, JSON.stringify(context.getEventAt(0)));
  assert.deepStrictEqual(card.validateProperties().validationEvents, []);
  assert.strictEqual(card.getItemCount(), content.body.length);
  return content.body
    .map((_, i) => {
      const run = card.getItemAt(i).getInlineAt(0);
      assert.ok(run instanceof cards.TextRun);
      assert.doesNotMatch(run.text, /<at>|\{\{/);
      if (run.selectAction) links.push(run.selectAction.url);
      return run.text;
    })
    .join("\n");
}

const text = { discord, teams }[process.argv[2]](JSON.parse(fs.readFileSync(0, "utf8")));
console.log(JSON.stringify([text, links]));
