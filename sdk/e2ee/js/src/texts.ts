// The step from the server's entries to the store's texts.
//
// Invariant: a body comes only from the store, and only for the entry, author and parent that it was decrypted for.
import { type Authorship, type HistoryOptions, type Json, Kind, type Message, type RoomEvent, type Unreadable } from "tigerchat";
import { isMarked, verify } from "./authors.js";
import { storeFailed } from "./host.js";
import type { Port } from "./port.js";
import type { Store, Text } from "./stores/store.js";

/** The sequences that are read from the store at once. */
const WINDOW = 500;
/** The entries for which the device asks together. */
const ASKED_PAGE = 200;

export interface Content extends Authorship {
  body: Json | undefined;
  unreadable?: Unreadable;
}

type Place = Pick<Message, "seq" | "time" | "author" | "parent" | "edited"> & { kind?: number; erased?: boolean };

/** Whether an entry is what was asked for. An application would show any other as a message, or under the wrong parent. */
export function isRequested({ kind, parent }: RoomEvent, { current, thread }: HistoryOptions = {}): boolean {
  return kind === Kind.message ? !Number(thread) || Number(parent) === Number(thread) : !current;
}

/** Returns the text if it is readable, and has the author and the place that the server states. */
function placed(text: Text | undefined, { kind, seq, author, parent = "0" }: Place): Text | Unreadable {
  if (!text) return "before_join";

  const fits = text.author === author && text.message === Number(kind === Kind.edit ? parent : seq) && text.parent === Number(parent);
  if (!fits) return "invalid";
  return text.body === null ? (text.unreadable ?? "invalid") : text;
}

/** An edited message has the body of its edit, and the weaker proof of its original and its edit. */
function currentText(place: Place, texts: Map<number, Text>): Text | Unreadable {
  const { seq, time } = place.edited ?? place;
  const latest = texts.get(Number(seq));
  if (latest?.time !== time) return "before_join";
  if (!place.edited) return placed(latest, place);

  const edit = placed(latest, { ...place, kind: Kind.edit, parent: place.seq });
  if (typeof edit === "string") return edit;

  // An edit's signature does not cover the parent of its message, so only the original proves that.
  const original = placed(texts.get(Number(place.seq)), place);
  if (typeof original === "string") return original === "invalid" || place.parent !== undefined ? original : edit;
  return isMarked(original) && !isMarked(edit) ? { ...original, body: edit.body } : edit;
}

function toContent(text: Text | Unreadable): Content {
  if (typeof text === "string") return { body: undefined, unreadable: text };

  const { body, identity, approved, forwarded_by } = text;
  return { body: JSON.parse(body!) as Json, approved, ...(identity && { identity }), ...(forwarded_by && { forwarded_by }) };
}

/** Removes the fields that only this layer may set, in case the server has sent them. */
function withoutProof<Entry extends RoomEvent>(entry: Entry): Entry {
  const copy = { ...entry };
  for (const field of ["identity", "approved", "forwarded_by", "unreadable"] as const) delete copy[field];
  return copy;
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
    const wanted = places.flatMap((place) => (place.edited ? [place, place.edited] : place)).sort((a, b) => Number(a.seq) - Number(b.seq));

    // A new device asks for the old texts around each entry that it is told of, and a thread's entries can be far apart.
    const lastOfPages = new Map(wanted.map((place) => [Math.floor(Number(place.seq) / ASKED_PAGE), place]));
    await Promise.all([...lastOfPages.values()].map(({ seq, time }) => this.#port.run({ sync: [room, [Number(seq), time!]] })));

    const stored = await Promise.all(wanted.map(({ seq }) => this.#stored(room, Number(seq))));
    const texts = new Map((await verify(this.#port, stored.flat())).map((text) => [text.seq, text]));
    return places.map((place) => (place.erased ? { body: undefined } : toContent(currentText(place, texts))));
  }

  /** A room's stored messages and edits, up to the last entry that the device has read. */
  async *newestFirst(room: string): AsyncGenerator<Text> {
    // The range grows, because a long beginning of the room may have no texts.
    let size = WINDOW;
    for (let to = await this.#port.run<number>({ cursor: room }); to > 0; to -= size, size *= 2) {
      yield* (await this.#store.texts(room, Math.max(to - size + 1, 1), to).catch(storeFailed)).reverse();
    }
  }

  /** Replaces the bodies of messages and edits. */
  async decrypt<Entry extends RoomEvent>(room: string, entries: Entry[]): Promise<Entry[]> {
    const contents = await this.read(room, entries);
    return entries.map(withoutProof).map((entry, index) => (entry.kind === Kind.message || entry.kind === Kind.edit ? { ...entry, ...contents[index] } : entry));
  }

  #stored(room: string, seq: number): Promise<Text[]> {
    this.#port.signal.throwIfAborted();
    return this.#store.texts(room, seq, seq).catch(storeFailed);
  }
}
