// A timeline's picture of the client's pending and failed entries for its room. It does no IO.
import type { OutboxEntry } from "../outbox/store.js";
import type { U64 } from "../protocol.js";
import { targetOf, type Unconfirmed, withChanges } from "./changes.js";
import { type Message, withBody } from "./message.js";

export function parentOf({ method, params }: OutboxEntry): U64 | undefined {
  return method === "publish" && Number(params.parent) ? String(params.parent) : undefined;
}

export class UnconfirmedList {
  /** By the entry's id, oldest first. A change replaces the item. */
  readonly #items = new Map<string, Unconfirmed>();
  // These two let an unchanged message keep its identity.
  readonly #messages = new WeakMap<Unconfirmed, Message>();
  readonly #overlays = new WeakMap<Message, { items: Unconfirmed[]; message: Message }>();

  get(id: string): Unconfirmed | undefined {
    return this.#items.get(id);
  }

  set(item: Unconfirmed): void {
    this.#items.set(item.entry.id, item);
  }

  /** Returns the removed items. */
  removeIf(predicate: (item: Unconfirmed) => unknown): Unconfirmed[] {
    const removed = [...this.#items.values()].filter(predicate);
    for (const { entry } of removed) this.#items.delete(entry.id);
    return removed;
  }

  /** The committed messages of this epoch with the user's changes, followed by the user's new messages. */
  show(committed: Message[], epoch: U64 | undefined, user: string): Message[] {
    const added: Message[] = [];
    const changes = new Map<number, Unconfirmed[]>();
    for (const item of this.#items.values()) {
      const { entry } = item;
      const target = targetOf(entry);
      if (target === undefined) added.push(this.#toMessage(item, entry.user ?? user));
      else if (String(entry.params.epoch ?? entry.epoch ?? epoch) === epoch) changes.set(target, [...(changes.get(target) ?? []), item]);
    }

    const changed = changes.size > 0 ? committed.map((message) => this.#overlay(message, changes.get(Number(message.seq)))) : committed;
    return [...changed, ...added];
  }

  #overlay(committed: Message, items: Unconfirmed[] | undefined): Message {
    if (!items) return committed;
    const known = this.#overlays.get(committed);
    if (known?.items.length === items.length && known.items.every((item, index) => item === items[index])) return known.message;

    const message = withChanges(committed, items);
    this.#overlays.set(committed, { items, message });
    return message;
  }

  #toMessage(item: Unconfirmed, author: string): Message {
    const known = this.#messages.get(item);
    if (known?.author === author) return known;

    const { entry, status, error, result } = item;
    const outcome = result ? { status: "sent" as const, seq: result.seq, time: result.time } : { status, error };
    const content = withBody((entry.params as { body?: unknown }).body);
    const message = { id: entry.id, author, ...outcome, ...content, erased: false, blocked: false, reactions: [], replies: 0, parent: parentOf(entry) };
    this.#messages.set(item, message);
    return message;
  }
}
