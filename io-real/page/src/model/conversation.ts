// The room that is open: its entries, its people, and the user's read marker.
import { type Client, isError, Kind, type Member, type RoomEvent, type RoomInfo, type Subscription, type Update } from "tigerchat";
import { erasedSeq, member, textOf } from "./entries.js";
import type { Host } from "./host.js";
import { RoomLog } from "./room-log.js";
import { Typing } from "./typing.js";

const MEMBERS_SHOWN = 200;

export class Conversation {
  readonly room: string;
  readonly log: RoomLog;
  readonly typing: Typing;
  info?: RoomInfo;
  members: Member[] = [];
  present: string[] = [];
  presentCount = 0;
  /** The read marker at the time of opening, if there were unread messages. */
  newAfter?: number;
  isLoaded = false;
  /** The last attempt to load earlier entries failed, so scrolling does not repeat it. */
  olderFailed = false;
  /** Why the room cannot be shown. */
  error?: Error;
  /** The message whose thread is open. */
  thread?: string;
  readonly #client: Client;
  readonly #user: string;
  readonly #host: Host;
  readonly #after?: Promise<void>;
  #subscription?: Promise<Subscription>;
  #loadingOlder?: Promise<void>;
  #isClosed = false;
  #isMarking = false;
  #marked = 0;
  #detailRequests = 0;

  /** `after` is the end of the previous conversation, which may be in the same room. */
  constructor(client: Client, user: string, room: string, host: Host, after?: Promise<void>) {
    this.#client = client;
    this.#user = user;
    this.room = room;
    this.#host = host;
    this.#after = after;
    this.log = new RoomLog(client, room);
    // A lost signal is harmless.
    this.typing = new Typing(host, (typing) => void client.signal(room, { typing }).catch(() => {}));
    this.#run().catch((error: Error) => {
      this.error = error;
      this.log.clear();
      this.thread = undefined;
      this.members = this.present = [];
      this.presentCount = 0;
      host.changed();
    });
  }

  get canModerate(): boolean {
    return this.info?.role === "owner" || this.info?.role === "moderator";
  }

  /** Resolves when the room is free for another subscription. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#after;
    await this.#subscription?.then((subscription) => subscription.close(), () => {});
  }

  loadOlder(): Promise<void> {
    this.olderFailed = false;
    const onError = (error: unknown): void => {
      if (isError(error, "position_gone")) return this.log.markComplete();
      this.olderFailed = true;
      if (!this.#isClosed) this.#host.report(error);
    };
    return (this.#loadingOlder ??= this.log.loadOlder().catch(onError).finally(() => {
      this.#loadingOlder = undefined;
      this.#host.changed();
    }));
  }

  /** Loads entries back to a message, and returns whether it is there. */
  async reach(seq: string): Promise<boolean> {
    while (!this.log.folded.messages.has(seq)) {
      if (this.#isClosed || !this.log.canLoadOlder) return false;
      await this.loadOlder();
      if (this.olderFailed) return false;
    }
    return true;
  }

  markRead(): void {
    const { head } = this.log;
    if (this.#isMarking || head <= this.#marked) return;
    this.#isMarking = true;
    const done = (): void => {
      this.#isMarking = false;
      this.#marked = head;
      this.#host.changed();
    };
    // If it fails, the badge stays until the next entry.
    this.#client.read(this.room, head).then(done, done);
  }

  async #run(): Promise<void> {
    this.info = await this.#enter();
    if (this.info.unread) this.newAfter = Number(this.info.read);
    const since = await this.log.loadNewest();
    this.isLoaded = true;
    this.#host.changed();
    await this.#after;
    if (this.#isClosed) return;
    this.#subscription = this.#client.subscribe(this.room, { since, presence: "counts" });
    for await (const update of await this.#subscription) {
      if (update.type === "discontinuity" && update.reason === "retracted") await this.#retract(update.first);
      else this.#apply(update);
      this.#host.changed();
    }
  }

  /** Creates the room if it is new, and joins it if it is open, which puts it in the inbox. */
  async #enter(): Promise<RoomInfo> {
    const [client, room] = [this.#client, this.room];
    const info = await client.roomInfo(room).catch(async (error: unknown) => {
      if (!isError(error, "room_unknown") || room.startsWith("@")) throw error;
      await client.roomOpen(room);
      return client.roomInfo(room);
    });
    if (info.role === "none") await client.memberSet(room, this.#user);
    return info;
  }

  /** Reads the settings and members. Requests during a read are served by one more read. */
  async #loadDetails(): Promise<void> {
    if (this.#detailRequests++ > 0) return;
    try {
      for (let served = 0; served < this.#detailRequests && !this.#isClosed; this.#host.changed()) {
        served = this.#detailRequests;
        const [info, { members }] = await Promise.all([this.#client.roomInfo(this.room), this.#client.members(this.room, { limit: MEMBERS_SHOWN })]);
        this.info = info;
        this.members = members.filter(({ role }) => role !== "banned" && role !== "none");
      }
    } catch {
      // The subscription reports a loss of access, and the next `live` tries again.
    }
    this.#detailRequests = 0;
  }

  #retract(first: string): Promise<void> {
    this.#host.report("The server was recovered, and the latest messages may be lost.");
    this.#marked = 0;
    this.thread = undefined;
    return this.log.retract(first);
  }

  #apply(update: Update): void {
    switch (update.type) {
      case "event":
        return this.#onEvent(update.event);
      case "live":
        return void this.#loadDetails();
      case "presence":
        this.present = update.users ?? [];
        this.presentCount = update.count;
        return;
      case "signal":
        if (update.user !== this.#user) this.typing.set(update.user, member(update.body, "typing") === true);
        return;
      case "discontinuity":
        if (update.reason === "retention") this.#host.report("Some messages expired before they reached you.");
        return this.log.clear();
    }
  }

  #onEvent(event: RoomEvent): void {
    this.log.append(event);
    // Erasing a settings entry may clear the title.
    const erased = erasedSeq(event);
    const mayEraseSettings = erased !== undefined && !this.log.folded.messages.has(erased);
    if (event.kind === Kind.member || event.kind === Kind.room || mayEraseSettings) void this.#loadDetails();
    if (event.kind === Kind.erasure) this.#host.announce();
    if (event.kind !== Kind.message || event.author === this.#user || event.erased) return;
    this.typing.set(event.author, false);
    this.#host.announce(`${event.author}${event.parent ? ", in a thread" : ""}: ${textOf(event.body)}`);
  }
}
