import { mkdirSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import Database from "better-sqlite3";
import { AFTER_ASCII, type Store, type Text, type Write } from "./store.js";

// A write-ahead log would keep erased texts and used keys.
const SCHEMA = `
PRAGMA locking_mode = EXCLUSIVE;
PRAGMA journal_mode = TRUNCATE;
PRAGMA synchronous = FULL;
PRAGMA secure_delete = ON;
BEGIN EXCLUSIVE;
CREATE TABLE IF NOT EXISTS records (key TEXT PRIMARY KEY, value TEXT);
CREATE TABLE IF NOT EXISTS texts (room TEXT, seq INTEGER, message INTEGER, text TEXT, PRIMARY KEY (room, seq));
CREATE INDEX IF NOT EXISTS edits ON texts (room, message);
COMMIT;`;

const STATEMENTS: Record<Write["type"], string> = {
  put: "REPLACE INTO records VALUES (:key, :value)",
  delete: `DELETE FROM records WHERE key BETWEEN :prefix AND :prefix || '${AFTER_ASCII}'`,
  text: "REPLACE INTO texts VALUES (:room, :seq, :message, :text)",
  erase: "DELETE FROM texts WHERE (room = :room AND seq = :seq) OR (room = :room AND message = :seq)",
  confirm: "DELETE FROM texts WHERE room = :room AND seq = :seq AND text ->> 'time' <> :time",
  drop: "DELETE FROM texts WHERE room = :room AND seq BETWEEN :from AND :to",
};

function open(path: string): Database.Database {
  mkdirSync(dirname(path), { recursive: true });
  try {
    // It must not open an existing file, because closing that would release this process's lock on it.
    writeFileSync(path, "", { flag: "wx", mode: 0o600 });
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "EEXIST") throw error;
  }
  const database = new Database(path, { timeout: 0 });
  try {
    return database.exec(SCHEMA);
  } catch (cause) {
    database.close();
    throw (cause as { code?: string }).code === "SQLITE_BUSY" ? new Error(`${path} is in use`, { cause }) : cause;
  }
}

/** A store in one file, which one program uses at a time. It needs the package `better-sqlite3`. */
export function sqliteStore(path: string): Store {
  let database: Database.Database | undefined;

  function use<T>(work: (database: Database.Database) => T): Promise<T> {
    return new Promise((resolve) => resolve(work((database ??= open(path)))));
  }

  function write(change: Write): void {
    database!.prepare(STATEMENTS[change.type]).run(change.type === "text" ? { ...change.text, text: JSON.stringify(change.text) } : change);
  }

  return {
    records: () => use((it) => Object.fromEntries(it.prepare<[], [string, string]>("SELECT key, value FROM records").raw().all())),
    apply: (writes) => use((it) => it.transaction(() => writes.forEach(write))()),
    async texts(...range) {
      const rows = await use((it) => it.prepare("SELECT text FROM texts WHERE room = ? AND seq BETWEEN ? AND ? ORDER BY seq").pluck().all(range));
      return rows.map((row) => JSON.parse(row as string) as Text);
    },
    close() {
      database?.close();
      database = undefined;
      return Promise.resolve();
    },
  };
}
