// The states of a timeline that a new cluster cannot produce.
import assert from "node:assert/strict";
import { test } from "node:test";
import { TimelineState } from "../dist/views/timeline-state.js";

const message = (seq, fields) => ({ epoch: "3", seq, key: seq, kind: 1, time: "1", author: "bob", body: "text", ...fields });

test("a page decides on the first unread reply of an earlier thread", () => {
  const state = new TimelineState(9, { replies: false, notices: false });
  state.reset({ epoch: "3", first: "1", head: "3", older: false, newer: false, messages: [message("1", { replies: "1" }), message("2")] });
  state.isMember = true;

  assert.equal(state.apply(message("4", { parent: "1" })), "1");
  assert.equal(state.apply(message("5", { parent: "2" })), undefined);
  assert.deepEqual(state.messages.map((it) => it.unreadReplies), [undefined, 1]);
});
