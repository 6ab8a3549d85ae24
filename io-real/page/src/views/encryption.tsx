// What an encrypted room shows in addition: what the server stores, safety numbers, and the user's devices.
import { type ReactElement, type ReactNode, useState } from "react";
import { Kind } from "tigerchat";
import type { Encryption } from "tigerchat-e2ee";
import { Dialog, Field, useChatActions } from "tigerchat-react/ui";
import { useDemo } from "../context.js";
import { Facts } from "./proof.js";

const MEMBERS_SHOWN = 6;

export function Locked(): ReactElement {
  const { problem, linkCode, startOver } = useDemo().device;
  return (
    <>
      <p>{problem}</p>
      <p id="link-code">{linkCode}</p>
      {linkCode && <button className="tc-pill" onClick={startOver}>Remove my other devices instead</button>}
    </>
  );
}

function Revoke({ encryption, device }: { encryption: Encryption; device: string }): ReactNode {
  const { attempt } = useChatActions();
  const [isRevoked, setRevoked] = useState(false);
  const revoke = (): void => attempt(encryption.revokeDevice(device).then(() => setRevoked(true)));
  return isRevoked ? "Revoked" : <button type="button" className="tc-pill" onClick={revoke}>Revoke</button>;
}

export function EncryptionButton({ room, encryption }: { room: string; encryption: Encryption }): ReactElement {
  const { client, user: self } = useDemo();
  const { attempt, showDialog } = useChatActions();

  async function show(): Promise<void> {
    const last = (await client.history(room)).messages.findLast(({ kind, body }) => kind === Kind.message && body);
    const facts: Record<string, ReactNode> = { "The server stores": last ? JSON.stringify(last.body) : "No recent message" };
    for (const { user, role } of (await client.members(room, { limit: MEMBERS_SHOWN })).members) {
      if (user !== self && role !== "banned" && role !== "none") facts[`Safety number with ${user}`] = (await encryption.safetyNumber(user)) ?? "No device yet";
    }
    for (const { device } of await encryption.devices()) {
      if (device !== encryption.device) facts[`Your device ${device.slice(0, 6)}`] = <Revoke encryption={encryption} device={device} />;
    }

    showDialog(
      <Dialog title="Encryption" verb="Link device" onSubmit={(field) => encryption.linkDevice(field("code"))}>
        <Facts facts={facts} />
        <Field name="code" label="Link code" hint="Open this room under your name in another browser to get one." required />
      </Dialog>,
    );
  }

  return <button className="tc-pill" onClick={() => attempt(show())}>Encryption</button>;
}
