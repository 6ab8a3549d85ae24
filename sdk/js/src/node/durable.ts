// Changes of files that survive a crash.
import { type FileHandle, open, rename } from "node:fs/promises";
import { dirname } from "node:path";

export const DRAFT_SUFFIX = ".new";

/** Atomically replaces a file with one that only its owner can read, and returns it open for appending. */
export async function replaceFile(path: string, text: string): Promise<FileHandle> {
  const file = await open(path + DRAFT_SUFFIX, "w", 0o600);
  try {
    await file.appendFile(text);
    await file.datasync();
    await rename(path + DRAFT_SUFFIX, path);
    await syncFolder(dirname(path));
    return file;
  } catch (error) {
    await file.close();
    throw error;
  }
}

export async function syncFolder(path: string): Promise<void> {
  // Windows cannot open a folder.
  if (process.platform === "win32") return;
  const folder = await open(path, "r");
  await folder.sync().finally(() => folder.close());
}
