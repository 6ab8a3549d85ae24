import type { App } from "../app.js";
import { byId, h } from "../dom.js";
import { Composer } from "./composer.js";
import type { Layout } from "./layout.js";
import { Log } from "./log.js";
import { messageRow, pageRows } from "./message.js";
import { plural } from "./parts.js";

export function mountThread(app: App, layout: Layout): void {
  const log = new Log(byId("thread-log"), () => {});
  const composer = new Composer(app, byId("thread-compose"), "thread-text", () => log.toEnd());
  let shown: string | undefined;

  app.addView(() => {
    const { room, thread, messages } = app.session.conversation;
    if (thread?.seq !== shown) log.toEnd();
    shown = thread?.seq;
    if (!thread) return log.show([]);
    const { messages: loaded, error } = thread.timeline.current;
    const root = messages.find(({ seq }) => seq === shown);
    // Unsent replies are taken from the room's timeline, which keeps a failed one when the thread is closed.
    const sent = loaded.filter(({ seq }) => seq);
    const replies = sent.concat(messages.filter(({ id, seq, parent }) => !seq && parent === shown && !sent.some((reply) => reply.id === id)));
    const context = { app, layout, composer, inThread: true };
    const divider = error?.message ?? (!root ? "Replies" : root.replies === 0 ? "No replies yet" : plural(root.replies, "reply", "replies"));
    const timeline = () => app.session.conversation.thread!.timeline;
    log.show([
      ...(root ? [messageRow(context, root)] : []),
      { key: "count", state: divider, build: () => h("p", { class: "divider" }, divider) },
      ...pageRows(app, timeline, "Older"),
      ...replies.map((reply, index) => messageRow(context, reply, replies[index - 1])),
      ...pageRows(app, timeline, "Newer"),
    ]);
    composer.show({ room, parent: shown, label: "Reply", messages: replies });
  });
}
