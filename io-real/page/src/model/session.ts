import { browserStore, Client, ClientError, isError } from "tigerchat";
import { Conversation } from "./conversation.js";
import type { Host } from "./host.js";
import { keepName } from "./identity.js";
import { Inbox } from "./inbox.js";
import { Sending } from "./sending.js";

const OUTBOX_LIMIT = 200;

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
  readonly sending: Sending;
  conversation: Conversation;
  readonly #host: Host;

  constructor({ user, isChosen, isDurable }: Login, room: string, host: Host) {
    this.user = user;
    this.#host = {
      ...host,
      changed: () => {
        this.#recover();
        const { room, info, error } = this.conversation;
        if (info && !error) this.inbox.setTitle(room, info.title);
        host.changed();
      },
    };
    this.client = new Client({
      url: new URL(".", location.href).href,
      token: () => `demo:${user}`,
      store: isDurable ? browserStore(user) : undefined,
      outboxLimit: OUTBOX_LIMIT,
      verify: isSecureContext,
    });
    this.inbox = new Inbox(this.client, user, this.#host);
    this.sending = new Sending(this.client, this.#host);
    this.conversation = new Conversation(this.client, user, room, this.#host);
    this.client.on("state", (state) => {
      if (state.status === "connected") {
        keepName(user, isChosen);
        void this.inbox.refresh();
      }
      this.#host.changed();
    });
  }

  open(room: string): void {
    this.conversation = new Conversation(this.client, this.user, room, this.#host, this.conversation.close());
    this.#host.changed();
  }

  /** Opens the room again after an outage or a restore. */
  #recover(): void {
    const { error, room } = this.conversation;
    const isPassing = isError(error, "cluster_replaced") || (error instanceof ClientError && error.reason === "timeout");
    if (isPassing && this.client.state.status !== "closed") this.open(room);
  }
}
