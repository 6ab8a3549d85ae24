// The room in the page's address. The demo has no backend, so a visit creates and joins it.
import { useEffect, useState } from "react";
import { type Client, ClientError, isError, Profiles } from "tigerchat";

const HOME_ROOM = "general";
/** A new room would show as unknown until it is created, so the page waits, but no longer than this. */
const ENTER_MS = 300;

function roomInAddress(): string {
  const name = location.hash.slice(1) || HOME_ROOM;
  try {
    return decodeURIComponent(name);
  } catch {
    return name;
  }
}

export function useAddress(client: Client): { room?: string; visit: (room?: string) => void } {
  const [room, setRoom] = useState<string>();
  useEffect(() => {
    const show = (): void => setRoom(roomInAddress());
    function follow(): void {
      setTimeout(show, ENTER_MS);
      enter(client, roomInAddress()).then(show, show);
    }

    follow();
    addEventListener("hashchange", follow);
    return () => removeEventListener("hashchange", follow);
  }, [client]);

  function visit(next = HOME_ROOM): void {
    if (next !== roomInAddress()) history.pushState(null, "", `#${encodeURIComponent(next)}`);
    setRoom(next);
  }

  return { room, visit };
}

/** Creates the room if it is new, and joins it if it is open, which puts it in the inbox. */
async function enter(client: Client, room: string): Promise<void> {
  const info = await client.roomInfo(room).catch(async (error: unknown) => {
    if (!isError(error, "room_unknown") || room.startsWith("@")) throw error;
    await client.roomOpen(room);
    return client.roomInfo(room);
  });

  try {
    if (info.role === "none") await client.memberSet(room, client.user!);
  } catch (error) {
    // Only a global room's home adds members, but an open room works without joining.
    if (!isError(error, "not_home")) throw error;
  }
}

/** Stays in the room, also in a new cluster, and handles what the components do not show. */
export async function attend(client: Client, room: string, signal: AbortSignal, report: (problem: Error) => void): Promise<void> {
  try {
    await enter(client, room);
    for await (const update of await client.subscribe(room, { background: true, signal })) {
      if (update.type === "signal" && update.body === "profile") new Profiles(client, [update.user]).refresh();
      if (update.type !== "discontinuity") continue;
      if (update.reason === "retention") report(new Error("Some messages expired before they reached you."));
      if (update.reason === "retracted") report(new Error("The server was recovered, and the latest messages may be lost."));
    }
  } catch (error) {
    if (isError(error, "room_name_invalid")) report(error);

    // The message list shows any other failure.
    const isPassing = isError(error, "cluster_replaced") || (error instanceof ClientError && error.reason === "timeout");
    if (isPassing && !signal.aborted && client.state.status !== "closed") await attend(client, room, signal, report);
  }
}
