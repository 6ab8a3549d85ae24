// A message's place in the hash chain.
import { Fragment, type ReactElement, type ReactNode } from "react";
import { useClient } from "tigerchat-react";
import { Dialog, type PartProps, useChatActions } from "tigerchat-react/ui";
import { wasEncrypted } from "../model/device.js";

const VERIFIED = "This page has computed the same chain value from the original message and the entry before it.";
const UNCHECKED = "This entry was not checked. That needs the entry before it, and a page on HTTPS or localhost.";

export function Facts({ facts }: { facts: Record<string, ReactNode> }): ReactElement {
  return <dl>{Object.entries(facts).map(([term, value]) => <Fragment key={term}><dt>{term}</dt><dd>{value}</dd></Fragment>)}</dl>;
}

export function MessageWithProof({ room, message: { seq }, children }: PartProps<"Message">): ReactElement {
  const client = useClient()!;
  const { attempt, notify, showDialog } = useChatActions();

  /** A timeline's pages have current bodies, which the chain does not cover, so the entry is read with its predecessor. */
  async function show(): Promise<void> {
    const entry = (await client.history(room, { before: Number(seq) + 1, limit: 2 })).messages.at(-1);
    if (!entry) return notify("This message has expired.");

    const { op, time, key, chain, verified, body } = entry;
    const stored = wasEncrypted(room) && { "The server stores": JSON.stringify(body) ?? "Only a digest" };
    const facts = { Committed: new Date(Number(time) / 1e6).toLocaleString(), "Log position": op, Key: key, Chain: chain, ...stored };
    showDialog(<Dialog title={`Entry ${seq}`}><p>{verified ? VERIFIED : UNCHECKED}</p><Facts facts={facts} /></Dialog>);
  }

  const label = `Verify entry ${seq}`;
  return <>{children}{seq && <button className="proof" aria-label={label} title={label} onClick={() => attempt(show())}>{seq}</button>}</>;
}
