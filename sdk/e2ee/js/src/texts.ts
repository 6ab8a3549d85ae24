// The step from the server's entries to the store's texts, and from bodies to drafts.
//
// Invariant: a body comes only from the store, and only for the entry, author and parent that it was decrypted for.
import { ClientError, type Json, Kind, type Message, type RoomEvent, type SendOptions, type U64Like, type Unreadable } from "tigerchat";
import { attachmentsOf, withAttachments } from "tigerchat/attachments";
import { storeFailed } from "./host.js";
import type { Draft } from "./messages.js";
import type { Port } from "./port.js";
import type { Store } from "./stores/store.js";

export interface Content {
  body: Json | undefined;
  unreadable?: Unreadable;
}

type Place = Pick<Message, "seq" | "time" | "author" | "parent" | "edited"> & { kind?: number; erased?: boolean };

export function toDraft(room: string, body: unknown, { parent = 0, mentions, mention_room, attachments = [] }: SendOptions & { parent?: U64Like }): Draft {
  if (mention_room) throw new ClientError("invalid_argument", "an encrypted message cannot mention the room");
  if (attachments.some(({ key, preview }) => !key || (preview && !preview.key))) throw new ClientError("invalid_argument", "an attachment is not encrypted: use `upload` of this package");
  let json: string | undefined;
  try {
    json = JSON.stringify(withAttachments(body, attachments));
  } catch (cause) {
    throw new ClientError("invalid_argument", "the body is not JSON", cause);
  }
  if (json === undefined) throw new ClientError("invalid_argument", "the body is missing");
  const previews = attachmentsOf(withAttachments({}, attachments)).flatMap(({ preview }) => preview ?? []);
  return { room, body: json, parent: Number(parent), mentions, ...(attachments.length > 0 && { attachments: [...attachments, ...previews].map(({ id }) => id) }) };
}

export class Texts {
  readonly #port: Port;
  readonly #store: Store;

  constructor(port: Port, store: Store) {
    this.#port = port;
    this.#store = store;
  }

  /** Waits until the device has read these messages and edits, and gives the content of each. */
  async read(room: string, places: readonly Place[]): Promise<Content[]> {
    const last = places.map((place) => place.edited ?? place).sort((a, b) => Number(a.seq) - Number(b.seq)).at(-1);
    if (last) await this.#port.run({ sync: [room, [Number(last.seq), last.time!]] });
    return Promise.all(places.map((place) => this.#find(room, place)));
  }

  /** Replaces the bodies of messages and edits. */
  async decrypt<Entry extends RoomEvent>(room: string, entries: Entry[]): Promise<Entry[]> {
    const contents = await this.read(room, entries);
    return entries.map((entry, index) => (entry.kind === Kind.message || entry.kind === Kind.edit ? { ...entry, ...contents[index] } : entry));
  }

  async #find(room: string, place: Place): Promise<Content> {
    if (place.erased) return { body: undefined };
    this.#port.signal.throwIfAborted();
    const { seq, time } = place.edited ?? place;
    const [text] = await this.#store.texts(room, Number(seq), Number(seq)).catch(storeFailed);
    if (!text || text.time !== time) return { body: undefined, unreadable: "before_join" };
    const [message, parent] = [place.kind === Kind.edit ? place.parent : place.seq, place.edited ? place.seq : (place.parent ?? 0)];
    const fits = text.author === place.author && text.message === Number(message) && text.parent === Number(parent);
    return fits && text.body !== null ? { body: JSON.parse(text.body) as Json } : { body: undefined, unreadable: text.unreadable ?? "invalid" };
  }
}
