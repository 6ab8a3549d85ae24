// The records of a file store: a folder with one file for each record, named by the SHA-256 of its key.
import { createHash } from "node:crypto";
import { mkdir, readdir, readFile, rm } from "node:fs/promises";
import { dirname, join } from "node:path";
import { DRAFT_SUFFIX, replaceFile, syncFolder } from "./durable.js";
import { hasCode } from "./file-lock.js";

const HEADER = '{"tigerchat_record":1}';

export async function readRecords(folder: string): Promise<Record<string, string>> {
  const names = await readdir(folder).catch((error: unknown) => {
    if (hasCode(error, "ENOENT")) return [];
    throw error;
  });

  const records: Record<string, string> = {};
  for (const name of names.filter((name) => /^[0-9a-f]{64}(\.new)?$/.test(name))) {
    const path = join(folder, name);
    // A crash has left this draft, whose text would outlast a logout.
    if (name.endsWith(DRAFT_SUFFIX)) {
      await rm(path);
      continue;
    }

    const [header, key, json, end] = (await readFile(path, "utf8")).split("\n");
    if (header !== HEADER || !key || !json || end !== "") throw new Error(`${path} is damaged`);
    records[key] = json;
  }
  return records;
}

export async function writeRecord(folder: string, key: string, json: string | undefined): Promise<void> {
  if (await mkdir(folder, { recursive: true, mode: 0o700 })) await syncFolder(dirname(folder));

  const path = join(folder, createHash("sha256").update(key).digest("hex"));
  if (json !== undefined) return (await replaceFile(path, `${HEADER}\n${key}\n${json}\n`)).close();
  await rm(path, { force: true });
  await syncFolder(folder);
}
