// A room's one subscription on the edge, shared by any number of cursors across gaps, pauses and reconnects.
//
// Invariant: the stream is never ahead of a cursor that reads it. For a cursor that cannot join, the feed subscribes again:
// at that cursor's position, so that the edge checks it, and then if necessary at the lowest of all.
import type { Connection } from "./connection.js";
import type { Cursor, Filter } from "./cursor.js";
import { isError, isTemporary, ServerError, TigerChatError } from "./errors.js";
import type { Link } from "./link.js";
import { PresenceList } from "./presence.js";
import type { Push, RoomEvent, Summary, U64 } from "./protocol.js";
import { retryDelay } from "./retry.js";

/** A subscription that the edge has accepted. */
interface Stream extends Filter {
  link: Link;
  epoch: U64;
  /** The last entry received, and the room's head at the start. */
  seq: bigint;
  head: bigint;
  presence: "none" | "counts" | undefined;
  markers: true | undefined;
  background: true | undefined;
  live: boolean;
  tracksPresence: boolean;
  /** Without readers, the stream is abandoned and its pushes are ignored. */
  readers: Set<Cursor>;
}

const hasGaps = ({ thread, summarized }: Filter): boolean => thread !== undefined || summarized !== undefined;

/** Whether the stream has everything that the cursor asks for. */
function serves(stream: Stream, { thread, takesSummaries, options: { presence, markers } }: Cursor): boolean {
  if ((stream.thread ?? thread) !== thread || (markers && !stream.markers)) return false;
  if (presence && stream.presence && stream.presence !== presence) return false;
  return takesSummaries || stream.summarized === undefined;
}

/** The least presence that serves all cursors. */
function presenceFor(link: Link, cursors: Cursor[]): Stream["presence"] {
  const wanted = cursors.map((cursor) => cursor.options.presence).filter(Boolean);
  if (wanted.some((presence) => presence !== "counts")) return undefined;
  return wanted.length > 0 || link.needsPresence ? "counts" : "none";
}

function refusesPresence(error: TigerChatError): boolean {
  return isError(error, "malformed") && (error.details.member ?? "presence") === "presence";
}

export class Feed {
  readonly presence: PresenceList;
  readonly #connection: Connection;
  readonly #room: string;
  readonly #onReleased: () => void;
  readonly #cursors = new Set<Cursor>();
  readonly #paused = new WeakSet<Cursor>();
  /** The link on which a cursor's position is known to be valid. */
  readonly #checked = new WeakMap<Cursor, Link>();
  #stream?: Stream;
  /** A command or a retry is pending, or cursors are being notified. */
  #busy = false;
  #failures = 0;
  #retryTimer?: ReturnType<typeof setTimeout>;

  /** `onReleased` is called when no cursor is left, and the edge no longer has the subscription. */
  constructor(connection: Connection, room: string, onReleased: () => void) {
    this.#connection = connection;
    this.#room = room;
    this.#onReleased = onReleased;
    this.presence = new PresenceList(room, () => {
      for (const cursor of this.#stream?.readers ?? []) if (cursor.options.presence) cursor.events.presenceChanged();
    });
  }

  add(cursor: Cursor): void {
    this.#cursors.add(cursor);
    this.#reconcile();
  }

  remove(cursor: Cursor): void {
    if (this.#cursors.delete(cursor)) this.#leave(cursor);
  }

  /** A paused cursor receives nothing: the room's history is its buffer. */
  setPaused(cursor: Cursor, paused: boolean): void {
    if (paused === this.#paused.has(cursor) || !this.#cursors.has(cursor)) return;
    this.#paused[paused ? "add" : "delete"](cursor);
    this.#leave(cursor);
  }

  setBackground(cursor: Cursor, background: boolean): void {
    cursor.options.background = background;
    if (this.#cursors.has(cursor)) this.#reconcile();
  }

  onStateChange(): void {
    const { link, state } = this.#connection;
    if (this.#retryTimer !== undefined) this.#endWait();
    if (link !== this.#stream?.link) this.#detached();
    if (state.status === "closed") for (const cursor of this.#cursors) cursor.events.failed(state.error);
    this.#reconcile();
  }

  onPush(push: Push): void {
    const stream = this.#stream;
    if (!stream) return;
    if (push.resync) {
      this.#detached();
      return this.#onRefused(stream.link, [...stream.readers], new ServerError({ ...push.resync, seq: push.resync.first }));
    }
    if (stream.readers.size === 0) return;
    if (push.event) return this.#onEvent(stream, push.event);
    if (push.summary) return this.#onSummary(stream, push.summary);
    if (stream.tracksPresence) this.presence.onPush(stream.link, push);
    if (push.signal) for (const cursor of stream.readers) cursor.events.update({ type: "signal", ...push.signal });
    if (push.marker) for (const cursor of stream.readers) if (cursor.options.markers) cursor.events.update({ type: "marker", ...push.marker });
    if (push.live) this.#onLive(stream, BigInt(push.live.seq));
  }

  #onEvent(stream: Stream, event: RoomEvent): void {
    const seq = BigInt(event.seq);
    if (event.epoch !== stream.epoch) return this.#restart();
    if (seq <= stream.seq) return;
    if (seq !== stream.seq + 1n && !hasGaps(stream)) return this.#restart();
    stream.seq = seq;
    for (const cursor of stream.readers) cursor.onEvent(event, seq, stream);
  }

  #onSummary(stream: Stream, summary: Summary): void {
    if (BigInt(summary.seq) > stream.seq) stream.seq = BigInt(summary.seq);
    stream.summarized = stream.seq;
    for (const cursor of stream.readers) cursor.onSummary(summary);
  }

  #onLive(stream: Stream, head: bigint): void {
    if (head > stream.seq) {
      if (!hasGaps(stream)) return this.#restart();
      stream.seq = head;
    }
    stream.live = true;
    for (const cursor of stream.readers) cursor.onLive(head, stream);
  }

  #leave(cursor: Cursor): void {
    const stream = this.#stream;
    // The others must not wait for the rest of a replay that only this cursor needed.
    if (stream?.readers.delete(cursor) && [...stream.readers].every(({ seq }) => seq! > stream.seq)) this.#restart();
    else this.#reconcile();
  }

  #restart(): void {
    this.#stream?.readers.clear();
    this.#reconcile();
  }

  #detached(): void {
    this.#stream = undefined;
    this.presence.stop();
  }

  #active(): Cursor[] {
    return [...this.#cursors].filter((cursor) => !this.#paused.has(cursor));
  }

  /** Takes the next step towards the wanted state, one command at a time. */
  #reconcile(): void {
    const { link } = this.#connection;
    const stream = this.#stream;
    if (this.#cursors.size === 0 && !stream && this.#retryTimer !== undefined) this.#endWait();
    if (this.#busy) return;
    const active = this.#active();
    if (stream) {
      this.#busy = true;
      const servesAll = stream.readers.size > 0 && active.every((cursor) => stream.readers.has(cursor) || this.#join(stream, cursor));
      this.#busy = false;
      if ((!servesAll || stream.readers.size === 0) && link) this.#unsubscribe(stream);
      else if (link && stream.background !== this.#background(link)) this.#changeAttention(stream);
    } else if (this.#cursors.size === 0) {
      this.#onReleased();
    } else if (link && active.length > 0) {
      this.#subscribe(link, active);
    }
  }

  #background({ session }: Link): true | undefined {
    return (session!.features?.includes("attention") && [...this.#cursors].every((cursor) => cursor.options.background)) || undefined;
  }

  #changeAttention(stream: Stream): void {
    const background = this.#background(stream.link);
    this.#busy = true;
    stream.link.send("attention", { room: this.#room, background: background ?? false }, (reply) => {
      this.#busy = false;
      if (!(reply instanceof TigerChatError)) stream.background = background;
      else if (isTemporary(reply)) this.#wait(stream.link, reply);
      // A new subscription states its attention too.
      else stream.readers.clear();
      this.#reconcile();
    });
  }

  /** Adds the cursor to the stream's readers, unless it would miss something or the edge must check its position. */
  #join(stream: Stream, cursor: Cursor): boolean {
    const { link, epoch } = stream;
    const { cluster } = link.session!;
    const { last, presence } = cursor.options;
    const head = stream.head > stream.seq ? stream.head : stream.seq;
    if (!serves(stream, cursor)) return false;
    if (cursor.seq === undefined) {
      if (last) return false;
    } else if (cursor.epoch !== epoch || cursor.cluster !== cluster) {
      this.#checked.delete(cursor);
      return false;
    } else if (cursor.seq < stream.seq || (cursor.seq > head && this.#checked.get(cursor) !== link)) {
      return false;
    }
    stream.readers.add(cursor);
    this.#checked.set(cursor, link);
    cursor.attach(cluster, epoch, head);
    cursor.onJoined(stream);
    if (stream.live) cursor.onLive(stream.seq, stream);
    if (presence && stream.live) {
      if (!stream.tracksPresence) this.presence.onPush(link, { live: { seq: String(head) } });
      else if (!this.presence.isLoading) cursor.events.presenceChanged();
    }
    stream.tracksPresence ||= Boolean(presence);
    return true;
  }

  #subscribe(link: Link, active: Cursor[]): void {
    const { cluster, recoveries, features } = link.session!;
    active.sort((a, b) => Number((a.seq ?? -1n) - (b.seq ?? -1n)));
    const lead = active.find((cursor) => this.#checked.get(cursor) !== link) ?? active[0]!;
    if (!recoveries && cluster !== (lead.cluster ?? cluster)) return lead.onRestored();
    const thread = lead.seq === undefined || active.every((cursor) => cursor.thread === lead.thread) ? lead.thread : undefined;
    const presence = presenceFor(link, active);
    const tracksPresence = active.some((cursor) => cursor.options.presence);
    const reactions = active.every((cursor) => cursor.takesSummaries) ? "counts" : undefined;
    const counted = reactions && lead.uncounted > 0 ? String(lead.counted) : undefined;
    // Without the feature, each cursor that wants markers is refused when it leads, and the others continue.
    const markers = (features?.includes("people") ? active : [lead]).some((cursor) => cursor.options.markers) || undefined;
    const background = this.#background(link);
    const params = { room: this.#room, ...lead.start(link.session!), thread: thread && lead.options.thread, presence, markers, reactions, counted, background };

    this.#busy = true;
    link.send<{ epoch: U64; next: U64; head?: U64; first?: U64; counted?: U64 }>("subscribe", params, (reply) => {
      if (reply instanceof TigerChatError) {
        this.#busy = false;
        if (presence === "none" && refusesPresence(reply)) link.needsPresence = true;
        else if (isTemporary(reply)) this.#wait(link, reply);
        else return this.#onRefused(link, [lead], reply);
      } else {
        const { epoch, next, head = 0 } = reply;
        this.#failures = 0;
        this.#checked.set(lead, link);
        // A stream without readers is ended, and opened again at the position.
        const startsTooLate = lead.cancelWrongSkip(reply.first);
        lead.attach(cluster, epoch, BigInt(next) - 1n);
        // An earlier server ignores `reactions`, and sends every entry.
        const summarized = reply.counted === undefined ? undefined : lead.counted;
        lead.onJoined({ thread, summarized });
        const readers = new Set(this.#active().filter((cursor) => cursor === lead && !startsTooLate));
        this.#stream = { link, epoch, seq: lead.seq!, head: BigInt(head), thread, summarized, presence, markers, background, live: false, tracksPresence, readers };
        this.#busy = false;
      }
      this.#reconcile();
    });
  }

  #unsubscribe({ link, readers }: Stream): void {
    readers.clear();
    this.presence.stop();
    this.#busy = true;
    link.send("unsubscribe", { room: this.#room }, (reply) => {
      this.#busy = false;
      if (reply instanceof TigerChatError && isTemporary(reply)) this.#wait(link, reply);
      else this.#detached();
      this.#reconcile();
    });
  }

  #onRefused(link: Link, cursors: Cursor[], error: TigerChatError): void {
    const wasBusy = this.#busy;
    this.#busy = true;
    const verdicts = cursors.map((cursor) => cursor.onRefused(error));
    this.#busy = wasBusy;
    if (verdicts.includes("wait")) this.#wait(link, error);
    this.#reconcile();
  }

  #wait(link: Link, error: TigerChatError): void {
    if (link !== this.#connection.link) return;
    this.#busy = true;
    this.#retryTimer = setTimeout(() => {
      this.#endWait();
      this.#reconcile();
    }, retryDelay(error, this.#failures++));
  }

  #endWait(): void {
    clearTimeout(this.#retryTimer);
    this.#retryTimer = undefined;
    this.#busy = false;
  }
}
