// The source of `room_changed` events. After a reconnect the edge pushes only rooms with unread messages, so the rooms that
// had some before are read again.
import type { Connection } from "../connection.js";
import { isOutOfReach, isTemporary, TigerChatError } from "../errors.js";
import type { Link } from "../link.js";
import type { RoomChange, RoomInfo } from "../protocol.js";
import { retryDelay } from "../retry.js";

export function watchBadges(connection: Connection, onChange: (change: RoomChange) => void): void {
  const unread = new Set<string>();
  let stale = new Set<string>();
  let timer: ReturnType<typeof setTimeout> | undefined;

  function report(change: RoomChange): void {
    stale.delete(change.room);
    unread[!change.removed && change.unread > 0 ? "add" : "delete"](change.room);
    onChange(change);
  }

  function checkNext(link: Link, failures: number): void {
    const [room] = stale;
    if (room === undefined || link !== connection.link) return;
    link.send<RoomInfo>("room_info", { room }, (info) => {
      if (link !== connection.link) return;
      if (info instanceof TigerChatError && isTemporary(info)) {
        // The room goes last, so that an unavailable shard does not block the others.
        if (stale.delete(room)) stale.add(room);
        timer = setTimeout(() => checkNext(link, failures + 1), retryDelay(info, failures));
        return;
      }
      // A push that arrived in the meantime takes precedence.
      if (stale.delete(room)) {
        if (info instanceof TigerChatError) {
          if (isOutOfReach(info)) report({ room, removed: true });
        } else if (info.role === "none") report({ room, removed: true });
        else if (info.hidden) report({ room, removed: true, hidden: true });
        else {
          const { head, role, read = "0", unread = 0, mentions, first_mention, notify, silenced } = info;
          const flags = Object.entries({ mentions, first_mention, notify, silenced }).filter(([, value]) => value);
          report({ room, head, role, read, unread, ...Object.fromEntries(flags) });
        }
      }
      checkNext(link, 0);
    });
  }

  connection.on("push", ({ room = "", room_changed }) => room_changed && report({ ...room_changed, room }));
  connection.on("state", () => {
    clearTimeout(timer);
    stale = new Set(unread);
    if (connection.link) checkNext(connection.link, 0);
  });
}
