import type { U64, Unreadable } from "tigerchat";

/** A message or an edit as this device has read it. It can be decrypted only once, so the store has the only copy. */
export interface Text {
  room: string;
  seq: number;
  /** For an edit its message, and otherwise `seq`. */
  message: number;
  parent: number;
  author: string;
  time: U64;
  /** JSON, unless it is unreadable. */
  body: string | null;
  unreadable: Unreadable | null;
  /** The author's identity key that has signed it, unless it is unreadable or forwarded, or the first release stored it. */
  identity?: string | null;
  /** Whether `identity` is approved. A store has the value at the text's arrival, and `localHistory` the present value. */
  approved?: boolean;
  /** The user whose device has supplied it without the author's signature. */
  forwarded_by?: string | null;
  /** The ids of the device's records of whom it was meant for. Without them, only the user's own devices can ask for it. */
  audiences?: string[];
}

export type Write =
  | { type: "put"; key: string; value: string }
  /** Removes the records whose keys begin so. Keys are ASCII. */
  | { type: "delete"; prefix: string }
  | { type: "text"; text: Text }
  /** Removes the texts whose `seq` or `message` is this one. */
  | { type: "erase"; room: string; seq: number }
  /** Removes the text with this sequence unless it has this time. */
  | { type: "confirm"; room: string; seq: number; time: string }
  /** Removes the texts in this range, with both ends. */
  | { type: "drop"; room: string; from: number; to: number };

/** The failure of a write after a later claim. */
export class ClaimLost extends Error {}

/** The means to take a store from a suspended tab. */
export interface Fencing {
  /** Until `release`, `apply` throws `ClaimLost` if there is a later claim. A later claim has a higher `term`. */
  claim(): Promise<{ term: number; release(): void }>;
  /** Ends the access of the tabs that make no claims. */
  disconnectOthers(): Promise<void>;
}

/** A device's keys and texts. It must have a `name`, or refuse a second user by itself. */
export interface Store {
  /** Tabs whose stores have the same name elect one that runs the device. */
  readonly name?: string;
  /** A store that wraps `indexedDbStore` should pass it on. Without it, a suspended tab is not replaced. */
  readonly fencing?: Fencing;
  records(): Promise<Record<string, string>>;
  /** Applies the writes in order, in one durable transaction. */
  apply(writes: Write[]): Promise<void>;
  /** A room's texts in a range with both ends, in order. */
  texts(room: string, from: number, to: number): Promise<Text[]>;
  close(): Promise<void>;
}

/** It follows every key that begins with the text before it. */
export const AFTER_ASCII = "\x7f";
