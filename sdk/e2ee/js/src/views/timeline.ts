import type { Client, Committed, Json, Message, SendOptions, Timeline, TimelineOptions, TimelinePosition, TimelineValue, ViewStatus } from "tigerchat";
import { toDraft } from "../drafts.js";
import { toError } from "../errors.js";
import type { Draft, Outcome } from "../messages.js";
import type { Port, PortEvent } from "../port.js";
import type { Content, Texts } from "../texts.js";
import { changesTexts, DecryptedView } from "./decrypted.js";
import { storedPage, upTo } from "./stored.js";

function withText(content: Content): Content & { text: string } {
  const text = typeof content.body === "object" ? (content.body as { text?: Json } | null)?.text : content.body;
  return { ...content, text: typeof text === "string" ? text : "" };
}

/** Shows an edit that the message does not include yet. */
function withEdit(message: Message, { id, status, error, body }: Message): Message {
  const change = { id, method: "edit", status: status === "failed" ? status : "pending", error } as const;
  return { ...message, ...(status !== "failed" && !message.erased && withText({ body })), changes: [...(message.changes ?? []), change] };
}

/** The current messages of an encrypted room or of one of its threads, with the methods of a `Timeline`. */
export class EncryptedTimeline extends DecryptedView<TimelineValue> {
  readonly room: string;
  readonly #client: Client;
  readonly #texts: Texts;
  readonly #timeline: Timeline;
  readonly #thread: number | undefined;
  readonly #hasReplies: boolean;
  readonly #hasNotices: boolean;
  readonly #options: TimelineOptions;
  /** The client has been offline since the view began to load. */
  #wasOffline = false;
  /** The moves to the end that are in flight. */
  #jumps = 0;
  /** The drafts whose entries are not shown yet. */
  readonly #own = new Map<string, { draft: Draft; message: Message }>();
  /** The decrypted form of each of the source's messages, by its time. */
  #rows = new Map<string | undefined, { source?: Message; message: Message }>();

  constructor(port: Port, texts: Texts, client: Client, room: string, options: TimelineOptions) {
    const timeline = client.timeline(room, options);
    super(port, timeline);
    this.room = room;
    this.#client = client;
    this.#texts = texts;
    this.#timeline = timeline;
    this.#options = options;
    this.#hasReplies = options.thread !== undefined || options.replies !== false;
    this.#hasNotices = options.thread === undefined && options.notices === true;
    this.#thread = options.thread === undefined ? undefined : Number(options.thread);
  }

  /** Resolves with the message's id when it is in the store. Its outcome shows in `messages`. */
  async send(body: unknown, options: SendOptions = {}): Promise<string> {
    const draft = toDraft(this.room, body, { ...options, parent: this.#thread });
    this.#showEnd();
    return this.port.queue(draft);
  }

  /** Removes a failed message, or a pending one that is not encrypted yet. Returns whether it did. */
  async cancel(id: string): Promise<boolean> {
    return (await this.port.discard(id)) || (await this.#timeline.cancel(id)) || this.port.run({ cancel: id });
  }

  async retry(id: string): Promise<void> {
    const draft = this.port.failed.get(id)?.draft;
    if (draft && !draft.is_edit) this.#showEnd();
    await this.port.retry(id);

    // Reactions and erasures are in the client's outbox. A message or an edit there would be plain text.
    const method = this.#client.failed.find(({ entry }) => entry.id === id)?.entry.method;
    if (method === "react" || method === "erase") await this.#timeline.retry(id);
  }

  markRead(): Promise<void> {
    return this.#timeline.markRead();
  }

  async jumpTo(at: TimelinePosition): Promise<void> {
    await this.#timeline.jumpTo(at);
    await this.update();
  }

  setBackground(background: boolean): void {
    this.#timeline.setBackground(background);
  }

  async loadOlder(): Promise<void> {
    await this.#timeline.loadOlder();
    await this.update();
  }

  async loadNewer(): Promise<void> {
    await this.#timeline.loadNewer();
    await this.update();
  }

  protected override start(signal: AbortSignal): void {
    super.start(signal);
    this.#own.clear();
    for (const [id, { draft, error }] of this.port.failed) this.#add(id, draft, { status: "failed", error: toError(error) });
    for (const [id, draft] of this.port.pending) this.#add(id, draft);
    const onState = (): void => {
      if (this.#timeline.current.status === "loading" && this.#client.state.status !== "connected") void this.update();
    };
    signal.addEventListener("abort", this.#client.on("state", onState));
    onState();
    // Without the subscription, the device reads the entries itself.
    this.#offerEntries(signal).catch(() => {});
  }

  protected override onEvent(event: PortEvent): void {
    if (changesTexts(event.type)) for (const row of this.#rows.values()) row.source = undefined;
    if (event.type === "queued") this.#add(event.id, event.draft);
    if ("id" in event && this.#own.has(event.id)) {
      if (event.type === "discarded") this.#own.delete(event.id);
      if (event.type === "done") this.#finish(event.id, event.outcome);
      if (event.type === "waiting") this.#change(event.id, { error: toError(event.error) });
      this.changed();
    }
    super.onEvent(event);
  }

  protected async decrypt({ messages, status, cached }: TimelineValue & ViewStatus): Promise<Partial<TimelineValue & ViewStatus>> {
    this.#wasOffline = status === "loading" && (this.#wasOffline || this.#client.state.status !== "connected");
    if (cached) return this.#decrypt(upTo(await this.port.run({ cursor: this.room }), messages));
    if (!this.#wasOffline || !this.port.pinned.has(this.room)) return this.#decrypt(messages);

    const { users } = this.#client.blockList.current;
    const page = await storedPage(this.#texts.newestFirst(this.room), this.#options);
    const value = await this.#decrypt(page.map((message) => ({ ...message, blocked: users.has(message.author) })));
    return { ...value, status: "ready", cached: true };
  }

  async #decrypt(messages: readonly Message[]): Promise<Partial<TimelineValue>> {
    const committed = messages.filter((message) => message.status === "sent" && this.#isRequested(message));
    // A notice is the server's own entry, which is not encrypted.
    for (const source of committed) if (source.notice) this.#rows.set(source.time, { source, message: { ...source, text: "" } });
    const changed = committed.filter((source) => this.#rows.get(source.time)?.source !== source);
    for (const [index, content] of (await this.#texts.read(this.room, changed)).entries()) {
      const source = changed[index]!;
      const before = this.#rows.get(source.time) ?? [...this.#own.values()].find(({ message }) => message.time === source.time);
      this.#rows.set(source.time, { source, message: { ...source, ...withText(content), id: before?.message.id ?? source.id } });
    }
    this.#rows = new Map(committed.map(({ time }) => [time, this.#rows.get(time)!]));
    return { messages: [...this.#rows.values()].map((row) => row.message) };
  }

  /** An acknowledged message stays until the timeline has reached it, so that it never disappears in between. */
  protected override complete(value: TimelineValue & ViewStatus): TimelineValue & ViewStatus {
    const latest = BigInt(value.messages.at(-1)?.time ?? 0);
    const messages = [...value.messages];
    for (const [id, { draft, message }] of this.#own) {
      const { time, seq, parent } = message;
      if (draft.is_edit) {
        const index = value.messages.findIndex((row) => row.seq === parent);
        const row = messages[index];
        if (seq && (!row || row.erased || Number(row.edited?.seq) >= Number(seq))) this.#own.delete(id);
        else if (row) messages[index] = withEdit(row, message);
      } else if (time && ((value.hasNewer && this.#jumps === 0) || value.error || BigInt(time) <= latest)) {
        this.#own.delete(id);
      } else {
        messages.push(message);
      }
    }
    return { ...value, messages };
  }

  async #offerEntries(signal: AbortSignal): Promise<void> {
    for await (const update of await this.#client.subscribe(this.room, { signal, background: true })) {
      if (update.type === "event") this.port.offer(this.room, update.event);
    }
  }

  /** The server could put its own text into a page as a notice, or a reply into another thread. */
  #isRequested({ notice, parent }: Message): boolean {
    return notice ? this.#hasNotices : this.#thread === undefined || this.#thread === Number(parent);
  }

  #showEnd(): void {
    if (!this.#timeline.current.hasNewer) return;

    this.#jumps++;
    // If the read fails, `hasNewer` still leads to the message.
    void this.jumpTo("end").catch(() => {}).then(() => this.#jumps--);
  }

  #add(id: string, draft: Draft, outcome?: Partial<Message>): void {
    const { room, body, parent, is_edit } = draft;
    const isListed = (this.#thread ?? parent) === parent && (!parent || this.#hasReplies);
    if (room !== this.room || !body || !(is_edit || isListed)) return;
    const content = { ...withText({ body: JSON.parse(body) as Json }), parent: parent ? String(parent) : undefined };
    const message: Message = { id, status: "pending", author: this.#client.user ?? "", ...content, erased: false, blocked: false, reactions: [], replies: 0 };
    this.#own.set(id, { draft, message: { ...message, ...outcome } });
  }

  #change(id: string, change: Partial<Message>): void {
    const item = this.#own.get(id)!;
    item.message = { ...item.message, ...change };
  }

  #finish(id: string, outcome: Outcome): void {
    if ("Ok" in outcome) {
      const { seq, time } = outcome.Ok as Committed;
      return this.#change(id, { status: "sent", seq, time, error: undefined });
    }
    if (outcome.Err.name === "cancelled") return void this.#own.delete(id);
    this.#change(id, { status: "failed", error: toError(outcome.Err) });
  }
}
