// The open room's status: the quorum, encryption, and the window's title.
import { type ReactElement, useEffect, useLayoutEffect } from "react";
import { useConnectionState } from "tigerchat-react";
import { type PartProps, useChatActions } from "tigerchat-react/ui";
import { useDemo } from "../context.js";
import { rememberEncrypted } from "../model/device.js";
import { attend } from "../model/rooms.js";
import { EncryptionButton } from "./encryption.js";

const title = { unread: 0, label: "" };

export function useTitle(part: Partial<typeof title>): void {
  useLayoutEffect(() => {
    const { unread, label } = Object.assign(title, part);
    document.title = `${unread > 0 ? `(${unread}) ` : ""}${label} · TigerChat`;
  }, [part.unread, part.label]);
}

export function RoomStatus({ room, label, encrypted, children }: PartProps<"RoomStatus">): ReactElement {
  const { client, cluster, device } = useDemo();
  const { notify } = useChatActions();
  const isStalled = useConnectionState().status === "connected" && !cluster.hasQuorum;

  useTitle({ label });
  useEffect(() => void (encrypted && rememberEncrypted(room)), [room, encrypted]);
  useEffect(() => {
    const left = new AbortController();
    void attend(client, room, left.signal, notify);
    return () => left.abort();
  }, [client, room, notify]);

  return (
    <>
      {isStalled ? <span className="tc-state" role="status" data-state="stalled">No quorum</span> : children}
      {encrypted && device.encryption && <EncryptionButton room={room} encryption={device.encryption} />}
    </>
  );
}
