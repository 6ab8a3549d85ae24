import { keyTime } from "../keys.js";
import type { Committed, HistoryOptions, HistoryPage, U64Like } from "../protocol.js";

/** A key may be dated this far ahead of its commit. */
const KEY_AHEAD_MS = 60_000;
const PAGE = 200;
const PAGES_MAX = 10_000;

/**
 * Looks in a room's history for the entry with a key that the shard has refused, and so can no longer commit.
 * "absent" is certain: every entry that could have the key was seen.
 */
export async function searchKey(
  history: (options: HistoryOptions) => Promise<HistoryPage>,
  key: string,
  author: string,
  epoch: U64Like | undefined,
): Promise<Committed | "absent" | "unknown"> {
  const since_time = `${Math.max(1, keyTime(key) - KEY_AHEAD_MS)}000000`;
  let page = await history({ since_time, limit: PAGE, consistency: "linearizable" });
  // Unless an older entry is left, retention may have removed the one that is sought.
  const start = page.messages[0]?.seq ?? String(BigInt(page.head) + 1n);
  const isComplete = page.first === "1" || start !== page.first;

  for (let pages = 0; pages < PAGES_MAX; pages++) {
    // Another room of the same name tells nothing about the entry, and must not get it under a new key.
    if (epoch !== undefined && page.epoch !== String(epoch)) break;
    const found = page.messages.find((event) => event.key === key && event.author === author);
    if (found) {
      const { seq, epoch, op, shard, index, time, chain } = found;
      return { seq, epoch, op, shard, index, time, chain, duplicate: true };
    }
    const last = page.messages.at(-1);
    if (!page.newer) return isComplete ? "absent" : "unknown";
    if (!last) break;
    page = await history({ from: String(BigInt(last.seq) + 1n), limit: PAGE });
  }
  return "unknown";
}
