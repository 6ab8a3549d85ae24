import { type FileHandle, readFile } from "node:fs/promises";
import { resolve } from "node:path";
import type { OutboxEntry, OutboxStore, RecordStore } from "../outbox/store.js";
import type { Owner } from "../owner.js";
import { replaceFile } from "./durable.js";
import { hasCode, lock } from "./file-lock.js";
import { readRecords, writeRecord } from "./record-files.js";

const HEADER = '{"tigerchat_outbox":1}';
/** The file is rewritten when it has this many more lines than twice its entries. */
const SLACK_LINES = 4096;

type Change = { add: OutboxEntry } | { id: string; key: string } | { remove: string } | { claim: string; owner: Owner };

/**
 * An outbox in a file, for one client at a time and one user. It is a log of JSON lines, readable by its owner only,
 * and synced before a message is first sent. `PATH.lock` exists while it is open. Failed entries and recent views are in the folder `PATH.records`.
 */
export function fileStore(path: string): OutboxStore {
  return new FileStore(resolve(path));
}

class FileStore implements OutboxStore {
  readonly clientRecords: RecordStore = {
    load: () => readRecords(`${this.#path}.records`),
    put: (key, json) => {
      const written = this.#idle.then(() => writeRecord(`${this.#path}.records`, key, json));
      this.#idle = written.catch(() => {});
      // A later change must not join a batch that is written before this record.
      this.#batch = undefined;
      return written;
    },
  };
  readonly #path: string;
  #entries = new Map<string, OutboxEntry>();
  /** Absent when the next write must rewrite the file. */
  #file?: FileHandle;
  #lines = 0;
  #unlock?: () => Promise<void>;
  /** The changes that the next write will hold. They share one sync. */
  #batch?: { changes: Change[]; written: Promise<void> };
  #idle: Promise<unknown> = Promise.resolve();

  constructor(path: string) {
    this.#path = path;
  }

  async load(): Promise<OutboxEntry[]> {
    this.#unlock = await lock(`${this.#path}.lock`);
    const text = await readFile(this.#path, "utf8").catch((error: unknown) => {
      if (hasCode(error, "ENOENT")) return "";
      throw error;
    });
    if (text !== "" && !text.startsWith(`${HEADER}\n`)) throw new Error(`${this.#path} is not an outbox file`);
    // What follows the last newline is from a write that a crash interrupted, and was never reported as stored.
    const lines = text.split("\n").slice(1);
    for (const [index, line] of lines.slice(0, -1).entries()) {
      try {
        apply(this.#entries, JSON.parse(line) as Change);
      } catch {
        throw new Error(`line ${index + 2} of ${this.#path} is damaged`);
      }
    }
    this.#lines = lines.filter(Boolean).length;
    return [...this.#entries.values()].map((entry) => ({ ...entry }));
  }

  add(entry: OutboxEntry): Promise<void> {
    return this.#commit({ add: { ...entry } });
  }

  async swapKey(id: string, _expected: string | undefined, key: string): Promise<string> {
    await this.#commit({ id, key });
    return key;
  }

  claimEntry(id: string, owner: Owner): Promise<void> {
    return this.#commit({ claim: id, owner });
  }

  remove(id: string): Promise<void> {
    return this.#commit({ remove: id });
  }

  async close(): Promise<void> {
    await this.#idle;
    try {
      // The log still has the text of removed entries, which must not outlast a logout.
      if (this.#lines > this.#entries.size) await this.#rewrite();
    } finally {
      await this.#file?.close();
      await this.#unlock?.();
      this.#file = this.#unlock = undefined;
      this.#entries = new Map();
      this.#lines = 0;
    }
  }

  #commit(change: Change): Promise<void> {
    if (!this.#batch) {
      const changes: Change[] = [];
      const written = this.#idle.then(() => {
        if (this.#batch?.changes === changes) this.#batch = undefined;
        return this.#write(changes);
      });
      this.#batch = { changes, written };
      this.#idle = written.catch(() => {});
    }
    this.#batch.changes.push(change);
    return this.#batch.written;
  }

  async #write(changes: Change[]): Promise<void> {
    if (!this.#file || this.#lines > 2 * this.#entries.size + SLACK_LINES) await this.#rewrite();
    const file = this.#file!;
    try {
      await file.appendFile(toLines(changes));
      await file.datasync();
    } catch (error) {
      // The file may now hold a part of changes that are reported as failed.
      await this.#rewrite().catch(() => {});
      throw error;
    }
    this.#lines += changes.length;
    const endsErasure = changes.some((change) => "remove" in change && isErasure(this.#entries.get(change.remove)));
    for (const change of changes) apply(this.#entries, change);

    // An earlier line may have the erased text. Queued erasures share one rewrite, and the next write repeats a failed one.
    if (endsErasure && ![...this.#entries.values()].some(isErasure)) await this.#rewrite().catch(() => {});
  }

  /** Atomically replaces the file with one that has only the pending entries. */
  async #rewrite(): Promise<void> {
    const old = this.#file;
    this.#file = undefined;
    await old?.close();
    this.#file = await replaceFile(this.#path, `${HEADER}\n${toLines([...this.#entries.values()].map((add) => ({ add })))}`);
    this.#lines = this.#entries.size;
  }
}

function isErasure(entry?: OutboxEntry): boolean {
  return entry?.method === "erase";
}

function toLines(changes: Change[]): string {
  return changes.map((change) => `${JSON.stringify(change)}\n`).join("");
}

function apply(entries: Map<string, OutboxEntry>, change: Change): void {
  if ("add" in change) {
    if (typeof change.add.params.room !== "string") throw new TypeError("an entry has no room");
    entries.set(change.add.id, change.add);
  } else if ("remove" in change) {
    entries.delete(change.remove);
  } else if ("claim" in change) {
    // Earlier versions skip this line, because it has no `id`.
    Object.assign(entries.get(change.claim) ?? {}, change.owner);
  } else {
    const entry = entries.get(change.id);
    if (entry) entry.key = change.key;
  }
}
