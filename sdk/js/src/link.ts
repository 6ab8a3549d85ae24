// One WebSocket: commands with their replies, the edge's limits, and the detection of a dead peer.
import { keepOriginalBodies } from "./chain.js";
import { ClientError, refusal, ServerError, type TigerChatError, type WireError } from "./errors.js";
import { unsupported } from "./features.js";
import type { Op, Push, RoomEvent, Session } from "./protocol.js";

/** What the SDK needs of a WebSocket. */
export interface Socket {
  send(text: string): void;
  close(): void;
}

export interface SocketEvents {
  open(): void;
  message(text: string): void;
  close(code: number, cause?: Error): void;
}

/** Opens a WebSocket. It must not call `events` before it returns. */
export type OpenSocket = (url: string, subprotocol: string, events: SocketEvents) => Socket;

export const openStandardSocket: OpenSocket = (url, subprotocol, events) => {
  const socket = new WebSocket(url, subprotocol);
  socket.onopen = () => events.open();
  socket.onmessage = ({ data }) => events.message(data as string);
  socket.onclose = ({ code }) => events.close(code);
  return socket;
};

/** Called once. Replies are callbacks, not promises, so that they keep their order with pushes. */
export type OnReply<T> = (outcome: T | TigerChatError) => void;

export interface LinkEvents {
  open(): void;
  push(push: Push): void;
  /** A frame arrived, with this position if it has one. */
  frame(position?: Partial<Op>): void;
  /** A command was answered. Its `onReply` is called next. */
  reply(method: string, params: object, outcome: object): void;
  /** `error` is the last one that the edge sent outside a reply, if there is one. */
  close(code: number, error: TigerChatError): void;
}

// Timeouts count ticks, not time. A hidden tab has fewer ticks and a frozen one has none, so neither mistakes its
// own pause for the edge's silence.
export const TICK_MS = 2500;
/** Silence for this long is fatal during the handshake, and after a ping. */
const SILENT_TICKS = 4;
/** Longer than an edge holds a command before it reports an unknown outcome. */
const REPLY_TICKS = 10;

/** The methods that do not count towards the edge's limit on reads. */
const NOT_READS = new Set(["connect", "refresh", "ping", "publish", "signal", "unsubscribe"]);

interface Command {
  id: number;
  method: string;
  params: object;
  frame: string;
  onReply: OnReply<never>;
  sentAt: number;
}

interface Frame {
  id?: number;
  error?: WireError;
  push?: Push;
  [method: string]: unknown;
}

export class Link {
  /** The reply to `connect`, once it has arrived. */
  session?: Session;
  /** The edge has refused `presence: "none"`, as an earlier server does. */
  needsPresence = false;
  readonly #url: string;
  readonly #socket: Socket;
  readonly #events: LinkEvents;
  readonly #keepBodies: boolean;
  readonly #sent = new Map<number, Command>();
  /** Commands that wait because the edge's limits are reached. */
  readonly #held: Command[] = [];
  #reads = 0;
  #lastId = 0;
  #ticks = 0;
  #heardAt = 0;
  #probedAt?: number;
  #lastError?: ServerError;
  #closed = false;

  constructor(url: string, open: OpenSocket, keepBodies: boolean, events: LinkEvents) {
    this.#url = url;
    this.#events = events;
    this.#keepBodies = keepBodies;
    this.#socket = open(url, "tigerchat.v1.json", {
      open: () => this.#closed || events.open(),
      message: (text) => this.#closed || this.#receive(text),
      close: (code, cause) => this.drop(`closed with code ${code}`, code, cause),
    });
  }

  get checksConditions(): boolean {
    return this.session?.features?.includes("conditions") ?? false;
  }

  /** Sends a command. `onReply` is never called before this returns. */
  send<T>(method: string, params: object, onReply: OnReply<T>, as?: string): void {
    const obstacle = unsupported(method, params, this.session?.features);
    if (obstacle) return queueMicrotask(() => onReply(obstacle));
    const id = ++this.#lastId;
    const frame = JSON.stringify({ id, as, [method]: params });
    const limit = this.session?.limits.frame ?? Infinity;
    // The edge would close the connection permanently for a frame far beyond its limit.
    if (frame.length * 3 > limit && new TextEncoder().encode(frame).length > limit) {
      queueMicrotask(() => onReply(refusal("frame_too_large", 11001, `the command is larger than the limit of ${limit} bytes`)));
      return;
    }
    const command = { id, method, params, frame, onReply: onReply as OnReply<never>, sentAt: 0 };
    if (method === "ping" || method === "refresh") return this.#write(command);
    this.#held.push(command);
    this.#release();
  }

  tick(): void {
    this.#ticks++;
    const silence = this.#ticks - this.#heardAt;
    const [oldest] = this.#sent.values();
    // An edge that pings more often than the default expects failures to be found sooner.
    const allowed = Math.min(SILENT_TICKS, 1 + (this.session?.ping_ms ?? Infinity) / TICK_MS);
    const waitingSince = this.session ? this.#probedAt : this.#heardAt;
    if (waitingSince !== undefined && this.#ticks - waitingSince >= allowed) return this.drop("is silent");
    if (oldest && this.#ticks - oldest.sentAt > REPLY_TICKS) return this.drop(`did not answer ${oldest.method}`);
    if (this.session && (oldest ? silence > 1 : silence * TICK_MS >= this.session.ping_ms)) this.probe();
  }

  /** Asks the edge for a sign of life. */
  probe(): void {
    if (!this.session || this.#probedAt !== undefined) return;
    this.#probedAt = this.#ticks;
    this.send("ping", {}, () => {});
  }

  /** Closes the socket, reports that, and then fails the unanswered commands. */
  drop(what: string, code = 0, cause?: Error): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#socket.close();
    const lost = new ClientError("connection_lost", `the connection to ${this.#url} ${cause ? "failed" : what}`, cause);
    this.#events.close(code, this.#lastError ?? lost);
    const unanswered = [...this.#sent.values(), ...this.#held.splice(0)];
    this.#sent.clear();
    for (const command of unanswered) command.onReply(lost);
  }

  #release(): void {
    const { inflight = 1, questions = 1 } = this.session?.limits ?? {};
    for (let next; (next = this.#held[0]) && this.#sent.size < inflight; ) {
      if (!NOT_READS.has(next.method) && this.#reads >= questions) return;
      this.#held.shift();
      this.#write(next);
    }
  }

  #write(command: Command): void {
    if (!NOT_READS.has(command.method)) this.#reads++;
    command.sentAt = this.#ticks;
    this.#sent.set(command.id, command);
    this.#socket.send(command.frame);
  }

  #receive(text: string): void {
    const frame = parse(text);
    if (!frame) return this.drop("sent an invalid frame");
    this.#heardAt = this.#ticks;
    this.#probedAt = undefined;
    const { id, error, push } = frame;
    const command = id === undefined ? undefined : this.#sent.get(id);
    const result = (command && frame[command.method]) as (Partial<Op> & { messages?: RoomEvent[] }) | undefined;
    const events = push?.event ? [push.event] : result?.messages;
    if (events && this.#keepBodies) keepOriginalBodies(text, events);

    if (command) {
      this.#sent.delete(command.id);
      if (!NOT_READS.has(command.method)) this.#reads--;
      this.#release();
    }
    this.#events.frame(push?.event ?? push?.summary ?? push?.live ?? result);
    if (command) this.#answer(command, error ? new ServerError(error) : (result ?? {}));
    else if (push) this.#events.push(push);
    else if (error) this.#lastError = new ServerError(error);
    // Answering the keep-alive needs no timer, so it works in a hidden tab.
    else if (text === "{}") this.#socket.send(text);
  }

  #answer({ method, params, onReply }: Command, outcome: object): void {
    this.#events.reply(method, params, outcome);
    onReply(outcome as never);
  }
}

function parse(text: string): Frame | undefined {
  try {
    const frame: unknown = JSON.parse(text);
    return frame && typeof frame === "object" ? (frame as Frame) : undefined;
  } catch {
    return undefined;
  }
}
