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

/** A button that gives way to the text `done` once its action has succeeded. */
function Action({ verb, done, run }: { verb: string; done: string; run: () => Promise<unknown> }): ReactNode {
  const { attempt } = useChatActions();
  const [isDone, setDone] = useState(false);
  const start = (): void => attempt(run().then(() => setDone(true)));
  return isDone ? done : <button type="button" className="tc-pill" onClick={start}>{verb}</button>;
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
    // The package of version 0.1.2 lacks the call.
    for (const { user, identity } of (await encryption.pendingIdentities?.()) ?? []) {
      const confirm = <Action verb="Confirm" done="Confirmed" run={() => encryption.confirmIdentity(user, identity)} />;
      facts[`New key ${identity.slice(0, 6)} of ${user}`] = <>{await encryption.safetyNumber(user, identity)} {confirm}</>;
    }
    for (const { device } of await encryption.devices()) {
      if (device !== encryption.device) facts[`Your device ${device.slice(0, 6)}`] = <Action verb="Revoke" done="Revoked" run={() => encryption.revokeDevice(device)} />;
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
