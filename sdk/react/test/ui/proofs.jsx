// A chat with a stand-in for the encryption package, which gives plain messages a proof that depends on their text.
import { useMemo } from "react";
import { useClient } from "tigerchat-react";
import { Chat } from "tigerchat-react/ui";

const PROOFS = {
  genuine: { identity: "01", approved: true },
  forged: { identity: "02", approved: false },
  supplied: { forwarded_by: "cy", approved: false },
  old: { approved: false },
};

function standIn(client) {
  function timeline(room, options) {
    const view = client.timeline(room, options);
    view.watch(({ messages }) => messages.forEach((message) => Object.assign(message, PROOFS[message.text])));
    return view;
  }
  return { timeline, inbox: (options) => client.inbox(options), isEncrypted: () => true, failed: [], on: () => () => {} };
}

export function Proofs() {
  const client = useClient();
  return <Chat encryption={useMemo(() => client && standIn(client), [client])} />;
}
