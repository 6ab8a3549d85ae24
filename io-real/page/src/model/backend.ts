// What an application's backend would do. Only `tigerchat dev` accepts this server token: never give a page a real one.
import { Client, type Deletion, type ExportPage } from "tigerchat";

const POLL_MS = 250;

async function asBackend<T>(work: (backend: Client) => Promise<T>): Promise<T> {
  const backend = new Client({ url: new URL(".", location.href).href, token: "demo-server:demo" });
  return work(backend).finally(() => void backend.close());
}

export function exportUser(user: string): Promise<object> {
  return asBackend(async (backend) => {
    const pages: ExportPage[] = [];
    do pages.push(await backend.call("user_export", { user, after: pages.at(-1)?.cursor }));
    while (pages.at(-1)!.more);
    const all = (name: "rooms" | "blocks" | "entries"): unknown[] => pages.flatMap<unknown>((page) => page[name]);
    return { profile: pages[0]!.profile, rooms: all("rooms"), blocks: all("blocks"), entries: all("entries") };
  });
}

export function deleteUser(user: string, erase: boolean, onProgress: (percent: number) => void): Promise<Deletion> {
  return asBackend(async (backend) => {
    await backend.call("user_delete", { user, erase });
    for (;; await new Promise((resolve) => setTimeout(resolve, POLL_MS))) {
      const deletion = await backend.call("user_deletion", { user });
      if (deletion.state === "done") return deletion;
      onProgress(deletion.percent);
    }
  });
}
