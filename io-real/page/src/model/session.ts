import { browserStore, type Client, ClientError, type Inbox, type InboxRoom, isError, type RoomChange } from "tigerchat";
import { PageClient } from "./client.js";
import { Conversation } from "./conversation.js";
import { Device } from "./device.js";
import type { Host } from "./host.js";
import { keepName } from "./identity.js";
import { People } from "./people.js";

const OUTBOX_LIMIT = 200;
const ROOMS_SHOWN = 100;

export interface Login {
  user: string;
  /** A person typed the name. */
  isChosen: boolean;
  /** Keep the outbox in IndexedDB. */
  isDurable: boolean;
}

/** One user's connection, with all that the page knows through it. */
export class Session {
  readonly user: string;
  readonly client: Client;
  readonly inbox: Inbox;
  readonly hidden: Inbox;
  readonly people: People;
  readonly device: Device;
  conversation: Conversation;
  readonly #host: Host;

  constructor({ user, isChosen, isDurable }: Login, room: string, host: Host) {
    this.user = user;
    this.#host = {
      ...host,
      changed: () => {
        this.#recover();
        host.changed();
      },
    };
    this.client = new PageClient({
      url: new URL(".", location.href).href,
      token: () => `demo:${user}`,
      store: isDurable ? browserStore(user) : undefined,
      outboxLimit: OUTBOX_LIMIT,
      verify: isSecureContext,
    });
    // Added before the inbox's own listener, so that it sees the earlier count.
    this.client.on("room_changed", (change) => this.#announceDirect(change));
    this.inbox = this.client.inbox({ pageSize: ROOMS_SHOWN });
    this.hidden = this.client.inbox({ pageSize: ROOMS_SHOWN, hidden: true });
    for (const view of [this.inbox, this.hidden, this.client.blockList]) view.watch(() => host.changed());
    this.people = new People(this.client, host);
    this.device = new Device(this.client, this.#host);
    this.conversation = new Conversation(this, room, this.#host);
    this.client.on("outbox", (change) => {
      if (change.type !== "failed" || change.entry.method !== "publish") return;
      const isShown = change.entry.params.room === this.conversation.room && !this.conversation.error;
      host[isShown ? "announce" : "report"](`A message was not sent: ${change.error.message}`);
    });
    this.client.on("state", (state) => {
      if (state.status === "connected") keepName(user, isChosen);
      this.#host.changed();
    });
  }

  open(room: string, isEncrypted?: boolean): void {
    this.conversation.close();
    this.conversation = new Conversation(this, room, this.#host, isEncrypted);
    this.#host.changed();
  }

  /** The title, the name, or the other users of a direct room. */
  label({ room, title, users }: InboxRoom): string {
    if (!users) return title || room;
    return users.filter((user) => user !== this.user).map((user) => this.people.get(user).name).join(", ") || this.user;
  }

  listing(room: string): InboxRoom | undefined {
    return [...this.inbox.current.rooms, ...this.hidden.current.rooms].find((item) => item.room === room);
  }

  #announceDirect(change: RoomChange): void {
    const before = this.listing(change.room);
    if (before?.kind !== "direct" || change.removed || change.silenced) return;
    if (change.unread > before.unread) this.#host.announce(`New direct message from ${this.label(before)}`);
  }

  /** Opens the room again after an outage or a restore. */
  #recover(): void {
    const { error, room, info, isEncrypted, encryption } = this.conversation;
    if (isEncrypted ? encryption !== this.device.encryption : info?.encrypted) return this.open(room, true);
    const isPassing = isError(error, "cluster_replaced") || (error instanceof ClientError && error.reason === "timeout");
    if (isPassing && this.client.state.status !== "closed") this.open(room);
  }
}
