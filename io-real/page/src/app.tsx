// The package's chat, with the demo's texts and parts.
import { type ReactNode, useEffect, useMemo, useState } from "react";
import { useConnectionState } from "tigerchat-react";
import { Chat, defaultTexts, type Parts, type Texts, useChatActions } from "tigerchat-react/ui";
import { type Demo, DemoContext, useDemo } from "./context.js";
import { useCluster } from "./model/cluster.js";
import { useDevice, wasEncrypted } from "./model/device.js";
import { useAddress } from "./model/rooms.js";
import { Locked } from "./views/encryption.js";
import { MessageWithProof } from "./views/proof.js";
import { SidebarFooter, SidebarHeader } from "./views/sidebar.js";
import { RoomStatus } from "./views/status.js";

const PARTS: Parts = { Message: MessageWithProof, Locked, RoomStatus, SidebarHeader, SidebarFooter };
const TEXTS: Partial<Texts> = {
  introductions: { ...defaultTexts.introductions, open: "Anyone can join. Every message here is stored on a majority of the replicas." },
  notSignedIn: "Choose another name",
  noSearch: "Search is a service of its own. Build it in services/, and run:\n`tigerchat dev --search http://127.0.0.1:7895`\n"
    + "`tigerchat-search init search --dev`\n`tigerchat-search run --config search/search.toml`",
};

interface Greeting {
  notice?: string | Error;
}

export function App({ client, user, rename, notice }: Pick<Demo, "client" | "user" | "rename"> & Greeting): ReactNode {
  const [hasConnected, setHasConnected] = useState(false);
  if (useConnectionState().status === "connected" && !hasConnected) setHasConnected(true);

  const { room, visit } = useAddress(client);
  const cluster = useCluster(client);
  const device = useDevice(client, hasConnected);

  const sending = cluster.hasQuorum ? defaultTexts.sending : "Waiting for a quorum";
  const noKeys = device.problem ?? defaultTexts.noKeys;
  const texts = useMemo(() => ({ ...TEXTS, sending, noKeys }), [sending, noKeys]);

  return room && (
    <DemoContext.Provider value={{ client, user, room, cluster, device, rename }}>
      <Chat room={room} onRoomChange={visit} texts={texts} parts={PARTS} encryption={device.encryption} isEncrypted={wasEncrypted} autoFocus>
        <Notices notice={notice} />
      </Chat>
    </DemoContext.Provider>
  );
}

function Notices({ notice }: Greeting): null {
  const { notify } = useChatActions();
  const { encryption } = useDemo().device;
  const warn = (text: string): void => notify(new Error(text));

  useEffect(() => void (notice && notify(notice)), [notice]);
  useEffect(() => encryption?.on("identity_changed", ({ user }) => warn(`The safety number of ${user} has changed.`)), [encryption]);
  useEffect(() => encryption?.on("unreachable", ({ user }) => warn(`${user} has never opened this page, and cannot read what is sent now.`)), [encryption]);
  return null;
}
