import type { App } from "../app.js";
import { byId, h } from "../dom.js";
import { Composer } from "./composer.js";
import type { Layout } from "./layout.js";
import { Log } from "./log.js";
import { messageRow, outgoingRow } from "./message.js";
import { plural } from "./parts.js";

export function mountThread(app: App, layout: Layout): void {
  const log = new Log(byId("thread-log"), () => {});
  const composer = new Composer(app, byId("thread-compose"), "thread-text", () => log.toEnd());
  let shown: string | undefined;

  app.addView(() => {
    const { conversation, sending } = app.session;
    const { room, thread } = conversation;
    const { timeline, messages } = conversation.log.folded;
    if (thread !== shown) log.toEnd();
    shown = thread;
    if (thread === undefined) return log.show([]);
    // A reply to a reply is shown in the thread of the first message.
    const parent = messages.get(thread);
    const root = timeline.filter((item) => "text" in item).find((item) => item === parent || (parent && item.replies.includes(parent)));
    const replies = root?.replies ?? [];
    const context = { app, layout, composer, inThread: true, changing: sending.changing(room) };
    const count = replies.length === 0 ? "No replies yet" : plural(replies.length, "reply", "replies");
    const divider = root ? count : "This thread is no longer loaded";
    log.show([
      ...(root ? [messageRow(context, root)] : []),
      { key: "count", state: divider, build: () => h("p", { class: "divider" }, divider) },
      ...replies.map((reply, index) => messageRow(context, reply, replies[index - 1])),
      ...sending.in(room, conversation.log).filter((message) => message.parent === thread).map((message) => outgoingRow(app, message)),
    ]);
    composer.show({ room, parent: thread, label: "Reply", messages: replies });
  });
}
