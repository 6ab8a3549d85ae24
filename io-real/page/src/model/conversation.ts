// The room that is open: the SDK's views of it, its settings and its people.
import { isError, Kind, type Member, type Message, ReadReceipts, type RoomInfo, type Timeline, type Typing, type Update } from "tigerchat";
import { type Attachment, download, type DownloadOptions, upload, type UploadOptions } from "tigerchat/attachments";
import type { EncryptedTimeline, Encryption } from "tigerchat-e2ee";
import type { Host } from "./host.js";
import type { Session } from "./session.js";
import { summaryOf } from "./text.js";

const MEMBERS_SHOWN = 200;

export type AnyTimeline = Timeline | EncryptedTimeline;

function nextChange(timeline: AnyTimeline): Promise<void> {
  return new Promise((resolve) => {
    const stop = timeline.watch(() => resolve(stop()));
  });
}

export class Conversation {
  readonly room: string;
  readonly isEncrypted: boolean;
  /** An encrypted room without it shows and takes nothing. */
  readonly encryption?: Encryption;
  readonly timeline: AnyTimeline;
  readonly typing: Typing;
  readonly receipts: ReadReceipts;
  info?: RoomInfo;
  members: Member[] = [];
  present: string[] = [];
  presentCount = 0;
  /** The read marker at the time of opening, if there were unread messages. */
  newAfter?: number;
  /** The last attempt to load earlier messages failed, so scrolling does not repeat it. */
  olderFailed = false;
  /** Why the room cannot be shown. */
  error?: Error;
  /** The open thread. */
  thread?: { seq: string; timeline: AnyTimeline; stop: () => void };
  readonly #session: Session;
  readonly #host: Host;
  readonly #closed = new AbortController();
  readonly #stops: (() => void)[];
  #announced = Infinity;
  #detailRequests = 0;

  constructor(session: Session, room: string, host: Host, isEncrypted?: boolean) {
    const { client, device } = (this.#session = session);
    this.room = room;
    this.#host = host;
    this.isEncrypted = device.isEncrypted(room, isEncrypted ?? session.listing(room)?.encrypted);
    if (this.isEncrypted) this.encryption = device.encryption;
    this.timeline = (this.encryption ?? client).timeline(room);
    this.typing = client.typing(room);
    this.receipts = new ReadReceipts(client, room);
    // It starts before the room is entered, so that pending messages show while offline.
    this.#stops = [this.timeline.watch(() => this.#onTimeline())];
    this.#run().catch((error: Error) => this.#fail(error));
  }

  get canModerate(): boolean {
    return this.info?.role === "owner" || this.info?.role === "moderator";
  }

  get isLocked(): boolean {
    return this.isEncrypted && !this.encryption;
  }

  get messages(): readonly Message[] {
    return this.error || this.isLocked ? [] : this.timeline.current.messages;
  }

  close(): void {
    this.#closed.abort();
    this.setThread();
    for (const stop of this.#stops) stop();
  }

  setThread(seq?: string): void {
    this.thread?.stop();
    this.thread = undefined;
    if (!seq) return;
    const timeline = (this.encryption ?? this.#session.client).timeline(this.room, { thread: seq });
    this.thread = { seq, timeline, stop: timeline.watch(() => this.#host.changed()) };
  }

  loadOlder(): Promise<void> {
    this.olderFailed = false;
    return this.timeline.loadOlder().catch((error: unknown) => {
      this.olderFailed = true;
      this.#host.report(error);
    });
  }

  /** Loads pages back to a message, as far as the timeline's limit allows. */
  async reach(seq: string): Promise<void> {
    do {
      const { messages, hasOlder, hasNewer } = this.timeline.current;
      if (!hasOlder || hasNewer || messages.some((message) => message.seq === seq)) return;
      await this.loadOlder();
    } while (!this.olderFailed && !this.#closed.signal.aborted);
  }

  /** Loads pages back to a message, however old it is. For a reply, it opens the thread. */
  async reveal(seq: string, parent?: string): Promise<void> {
    await this.#loadBackTo(this.timeline, parent ?? seq);
    if (!parent || this.#closed.signal.aborted) return;
    this.setThread(parent);
    await this.#loadBackTo(this.thread!.timeline, seq);
  }

  async upload(file: File, options: UploadOptions): Promise<Attachment> {
    // Until then, the file could reach the store of an encrypted room as plain text.
    if (!this.info || (!this.encryption && (this.isEncrypted || this.info.encrypted))) throw new Error("the room is not open");
    return this.encryption?.upload(this.room, file, options) ?? upload(this.#session.client, this.room, file, options);
  }

  download(file: Attachment, options: DownloadOptions): Promise<Blob> {
    return this.encryption?.download(this.room, file, options) ?? download(this.#session.client, this.room, file, options);
  }

  /** Reads the settings and members. Requests during a read are served by one more read. */
  async loadDetails(): Promise<void> {
    if (this.#detailRequests++ > 0) return;
    const { client } = this.#session;
    try {
      for (let served = 0; served < this.#detailRequests && !this.#closed.signal.aborted; this.#host.changed()) {
        served = this.#detailRequests;
        const [info, { members }] = await Promise.all([client.roomInfo(this.room), client.members(this.room, { limit: MEMBERS_SHOWN })]);
        this.info = info;
        this.members = members.filter(({ role }) => role !== "banned" && role !== "none");
      }
    } catch {
      // The subscription reports a loss of access, and the next `live` tries again.
    }
    this.#detailRequests = 0;
  }

  async #loadBackTo(timeline: AnyTimeline, seq: string): Promise<void> {
    while (!this.#closed.signal.aborted && (timeline === this.timeline || timeline === this.thread?.timeline)) {
      const { status, messages, hasOlder } = timeline.current;
      if (status === "loading") await nextChange(timeline);
      else if (hasOlder && !messages.some((message) => message.seq === seq)) await timeline.loadOlder();
      else return;
    }
  }

  async #run(): Promise<void> {
    const { signal } = this.#closed;
    this.info = await this.#enter();
    if (this.info.unread) this.newAfter = Number(this.info.read);
    this.#announced = Number(this.info.head);
    signal.throwIfAborted();
    for (const view of [this.receipts, this.typing]) this.#stops.push(view.watch(() => this.#host.changed()));
    // Asking for what the receipts need saves subscribing twice.
    const { client } = this.#session;
    for await (const update of await client.subscribe(this.room, { presence: "counts", markers: client.features.includes("people"), signal })) {
      this.#apply(update);
      this.#host.changed();
    }
  }

  /** Creates the room if it is new, and joins it if it is open, which puts it in the inbox. */
  async #enter(): Promise<RoomInfo> {
    const [{ client, user }, room] = [this.#session, this.room];
    const info = await client.roomInfo(room).catch(async (error: unknown) => {
      if (!isError(error, "room_unknown") || room.startsWith("@")) throw error;
      await client.roomOpen(room);
      return client.roomInfo(room);
    });
    try {
      if (info.role === "none") await client.memberSet(room, user);
    } catch (error) {
      // Only a global room's home adds members, but an open room works without joining.
      if (!isError(error, "not_home")) throw error;
    }
    return info;
  }

  #fail(error: Error): void {
    this.error ??= error;
    this.close();
    this.members = this.present = [];
    this.presentCount = 0;
    this.#host.changed();
  }

  #onTimeline(): void {
    const [{ error }, { messages }] = [this.timeline.current, this];
    const { user, people } = this.#session;
    if (error && !isError(error, "room_unknown")) return this.#fail(error);
    for (const message of messages.filter(({ seq, author }) => Number(seq) > this.#announced && author !== user)) {
      const { seq, author, parent, erased, blocked } = message;
      this.#announced = Math.max(this.#announced, Number(seq));
      if (!erased && !blocked) this.#host.announce(`${people.get(author).name}${parent ? ", in a thread" : ""}: ${summaryOf(message)}`);
    }
    this.#host.changed();
  }

  #apply(update: Update): void {
    switch (update.type) {
      case "event": {
        const { kind } = update.event;
        if (kind === Kind.erasure) this.#host.announce();
        // An erasure may clear the title.
        if (kind === Kind.member || kind === Kind.room || kind === Kind.erasure) void this.loadDetails();
        return;
      }
      case "live":
        return void this.loadDetails();
      case "presence":
        this.present = update.users ?? [];
        this.presentCount = update.count;
        return;
      case "signal":
        if (update.body === "profile") this.#session.people.refresh(update.user);
        return;
      case "discontinuity":
        if (update.reason === "retention") this.#host.report("Some messages expired before they reached you.");
        if (update.reason !== "retracted") return;
        this.#host.report("The server was recovered, and the latest messages may be lost.");
        this.#announced = Number(update.first) - 1;
        this.setThread();
    }
  }
}
