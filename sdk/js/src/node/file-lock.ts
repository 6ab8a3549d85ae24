import { link, readFile, rm, writeFile } from "node:fs/promises";

/** The lock files of this process. Another one with its process id is from an earlier run, as in a container. */
const held = new Set<string>();

export function hasCode(error: unknown, code: string): boolean {
  return (error as NodeJS.ErrnoException).code === code;
}

/** Creates a lock file, or takes over that of a process that has ended. Returns a function that removes it. */
export async function lock(path: string): Promise<() => Promise<void>> {
  if (held.has(path)) throw new Error(`${path} is held by another client of this process`);
  held.add(path);
  // A link appears together with its content, so nobody reads an empty lock.
  const draft = `${path}.${process.pid}`;
  try {
    await writeFile(draft, String(process.pid));
    await link(draft, path).catch(async (error: unknown) => {
      if (!hasCode(error, "EEXIST")) throw error;
      const owner = Number(await readFile(path, "utf8"));
      if (owner > 0 && owner !== process.pid && isRunning(owner)) throw new Error(`${path} is held by process ${owner}`);
      await rm(path);
      await link(draft, path);
    });
  } catch (error) {
    held.delete(path);
    throw error;
  } finally {
    await rm(draft, { force: true });
  }
  return async () => {
    await rm(path, { force: true });
    held.delete(path);
  };
}

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch (error) {
    return hasCode(error, "EPERM");
  }
}
