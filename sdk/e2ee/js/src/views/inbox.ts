import { type Inbox, type InboxRoom, type InboxValue, Kind } from "tigerchat";
import type { Port, PortEvent } from "../port.js";
import type { Texts } from "../texts.js";
import { changesTexts, DecryptedView } from "./decrypted.js";

/** A room with a long backlog delays the list by no more than this. */
const WAIT_MS = 200;

function withLast(item: InboxRoom, last: InboxRoom["last"] = null): InboxRoom {
  return { ...item, encrypted: true, last };
}

/** All of the user's rooms. The last message of an encrypted one is `null` until the device has read it. */
export class EncryptedInbox extends DecryptedView<InboxValue> {
  readonly #inbox: Inbox;
  readonly #texts: Texts;
  #shown = new WeakMap<InboxRoom, InboxRoom>();

  constructor(port: Port, texts: Texts, inbox: Inbox) {
    super(port, inbox);
    this.#inbox = inbox;
    this.#texts = texts;
  }

  async loadMore(): Promise<void> {
    await this.#inbox.loadMore();
    await this.update();
  }

  protected override onEvent(event: PortEvent): void {
    if (changesTexts(event.type)) this.#shown = new WeakMap();
    if (event.type === "pinned") void this.update();
    super.onEvent(event);
  }

  protected async decrypt({ rooms }: InboxValue): Promise<Partial<InboxValue>> {
    const isEncrypted = (item: InboxRoom): boolean => Boolean(item.encrypted) || this.port.pinned.has(item.room);
    let timer: ReturnType<typeof setTimeout> | undefined;
    const reads = rooms.filter((item) => isEncrypted(item) && !this.#shown.has(item)).map((item) => this.#read(item));
    await Promise.race([Promise.all(reads), new Promise((resolve) => (timer = setTimeout(resolve, WAIT_MS)))]);
    clearTimeout(timer);
    return { rooms: rooms.map((item) => (isEncrypted(item) ? (this.#shown.get(item) ?? withLast(item)) : item)) };
  }

  async #read(item: InboxRoom): Promise<void> {
    this.#shown.set(item, withLast(item));
    // The next listing shows whether the room is gone.
    const [last] = await this.#texts.decrypt(item.room, item.last?.kind === Kind.message ? [item.last] : []).catch(() => []);
    this.#shown.set(item, withLast(item, last));
    void this.update();
  }
}
