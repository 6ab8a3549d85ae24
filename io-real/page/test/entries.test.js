// How entries are folded into messages. It needs no browser.
import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { buildSync } from "esbuild";

const entryPoints = [fileURLToPath(new URL("../src/model/entries.ts", import.meta.url))];
const [{ text }] = buildSync({ entryPoints, bundle: true, format: "esm", write: false }).outputFiles;
const { fold, shownForm } = await import(`data:text/javascript,${encodeURIComponent(text)}`);

const HEART = "\u2764";
const edit = (body) => ({ kind: 3, parent: "1", body });
const reaction = (author, emoji, remove) => ({ kind: 4, parent: "1", author, body: { emoji, remove } });
const erasure = (seq) => ({ kind: 2, body: { erased: String(seq) } });

/** A message at position 1, and these entries after it. */
const room = (...entries) => [{ kind: 1, body: "first" }, ...entries].map((entry, at) => ({ author: "ada", time: "0", seq: String(at + 1), ...entry }));

/** The entries as history has them later: those that are erased have no body. */
function reloaded(events) {
  const erased = new Set(events.map(({ body }) => body.erased));
  return events.map((event) => (erased.has(event.seq) ? { ...event, body: undefined, erased: true } : event));
}

const first = (events) => fold(events).messages.get("1");

for (const [name, view] of [["live", (events) => events], ["after a reload", reloaded]]) {
  test(`erasing an edit makes the previous body current, ${name}`, () => {
    const state = (...erasures) => {
      const { text, edited } = first(view(room(edit("second"), edit("third"), ...erasures)));
      return [text, edited];
    };
    assert.deepEqual([state(erasure(2)), state(erasure(3)), state(erasure(3), erasure(2))], [["third", true], ["second", true], ["first", false]]);
  });

  test(`erasing a reaction takes it back for its user only, ${name}`, () => {
    const events = room(reaction("bob", "x"), reaction("cy", "x"), reaction("bob", "y"), erasure(2));
    assert.deepEqual([...first(view(events)).reactions], [["x", ["cy"]], ["y", ["bob"]]]);
  });

  test(`an erased message has no text, edit or reaction, ${name}`, () => {
    const { text, edited, erased, reactions } = first(view(room(edit("second"), reaction("bob", "x"), erasure(1))));
    assert.deepEqual([text, edited, erased, reactions.size], ["", false, true, 0]);
  });

  test(`an erased change of a member or of settings has no note, ${name}`, () => {
    const added = (user) => ({ kind: 5, body: { user, role: "member" } });
    const { timeline } = fold(view(room(added("bob"), { kind: 6, body: { title: "t" } }, added("cy"), erasure(2), erasure(3))));
    assert.deepEqual(timeline.slice(1).map(({ note }) => note), ["ada added cy"]);
  });
}

test("erasing a reaction also takes it back if it was added again", () => {
  assert.equal(first(room(reaction("bob", "x"), reaction("bob", "x", true), reaction("bob", "x"), erasure(2))).reactions.size, 0);
});

test("erasing a removal does not bring the reaction back", () => {
  assert.equal(first(room(reaction("bob", "x"), reaction("bob", "x", true), erasure(3))).reactions.size, 0);
});

test("emoji that differ by a variation selector are one reaction, and skin tones are not", () => {
  const hearts = [reaction("ada", `${HEART}\uFE0F`), reaction("bob", HEART), reaction("cy", HEART), reaction("cy", `${HEART}\uFE0E`, true)];
  const message = first(room(...hearts, reaction("ada", "👍"), reaction("bob", "👍🏽")));
  assert.deepEqual([...message.reactions], [[`${HEART}\uFE0F`, ["ada", "bob"]], ["👍", ["ada"]], ["👍🏽", ["bob"]]]);
  assert.equal(shownForm(message, HEART), `${HEART}\uFE0F`);
});

test("a member who is added without a role has a note that says so", () => {
  assert.equal(fold(room({ kind: 5, author: "bob", body: { user: "bob" } })).timeline[1].note, "bob joined");
});
