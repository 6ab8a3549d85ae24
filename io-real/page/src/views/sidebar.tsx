// What the demo shows above and below the room list.
import { type ReactElement, useState } from "react";
import { useRoom } from "tigerchat-react";
import { Avatar, type PartProps, useChatActions } from "tigerchat-react/ui";
import { useDemo } from "../context.js";
import { cleanName, madeUpName } from "../model/identity.js";
import { AccountButton } from "./account.js";
import { ClusterCard } from "./cluster.js";
import { useTitle } from "./status.js";

export function SidebarHeader({ unread }: PartProps<"SidebarHeader">): ReactElement {
  useTitle({ unread });
  return <><img className="logo" src={document.querySelector("link")!.href} alt="" />TigerChat</>;
}

export function SidebarFooter(): ReactElement {
  const { user, room } = useDemo();
  const [guest, setGuest] = useState(madeUpName);
  const hash = useRoom(room).info?.kind === "open" ? location.hash : "";
  return (
    <>
      <a id="second" href={`?name=${guest}${hash}`} target="_blank" rel="noopener" onClick={() => setGuest(madeUpName())}>Open a second user</a>
      <ClusterCard />
      <div className="me"><Avatar user={user} /><NameField /><AccountButton /></div>
    </>
  );
}

function NameField(): ReactElement {
  const { client, user, rename } = useDemo();
  const { notify } = useChatActions();

  function commit(input: HTMLInputElement): void {
    const wanted = cleanName(input.value);
    input.value = user;
    if (!wanted || wanted === user) return;

    // The outbox belongs to its author, and would wait until that name is used again.
    if (client.pending.every(({ method }) => method === "read")) rename(wanted);
    else notify(new Error("Your last messages are still being sent. Change your name when they have arrived."));
  }

  // React's `onChange` reports every key, and the element's own event only a finished name.
  const listen = (input: HTMLInputElement | null): void => void (input && (input.onchange = () => commit(input)));
  return <label><span>Signed in as</span><input ref={listen} id="name" defaultValue={user} maxLength={255} autoComplete="off" autoCapitalize="off" spellCheck={false} /></label>;
}
