// The dialogs for the user's own profile, blocks and data.
import { type MouseEvent, type ReactElement, useState } from "react";
import type { Profile } from "tigerchat";
import { useBlocks } from "tigerchat-react";
import { Dialog, Field, useChatActions } from "tigerchat-react/ui";
import { IconButton } from "../../../../sdk/react/src/ui/base/buttons.js";
import { save } from "../../../../sdk/react/src/ui/base/dom.js";
import { useDemo } from "../context.js";
import { deleteUser, exportUser } from "../model/backend.js";
import { madeUpName } from "../model/identity.js";

export function AccountButton(): ReactElement {
  const { client, user } = useDemo();
  const { attempt, showDialog } = useChatActions();
  const show = async (): Promise<void> => showDialog(<AccountDialog profile={(await client.users([user])).users[0]} />);
  return <IconButton icon="pencil" label="Your account" onClick={() => attempt(show())} />;
}

function AccountDialog({ profile }: { profile?: Profile }): ReactElement {
  const { client, user, room } = useDemo();
  const { attempt, showDialog } = useChatActions();
  const blocked = [...useBlocks().users];

  async function submit(field: (name: string) => string): Promise<void> {
    await client.userSet({ name: field("name"), avatar: field("avatar") });
    // Profiles are not pushed. A user who misses this signal sees the change when their cache expires.
    client.signal(room, "profile").catch(() => {});
  }

  async function download(): Promise<void> {
    save(new Blob([JSON.stringify(await exportUser(user), null, 2)], { type: "application/json" }), `${user}.json`);
  }

  const closeAnd = (act: () => Promise<unknown>) => ({ currentTarget }: MouseEvent): void => {
    currentTarget.closest("dialog")!.close();
    attempt(act());
  };

  return (
    <Dialog title="Your account" verb="Save" onSubmit={submit}>
      <Field name="name" label="Display name" hint={`Others mention you as @${user}.`} defaultValue={profile?.name} />
      <Field name="avatar" label="Avatar" hint="An emoji, such as 🐯" defaultValue={profile?.avatar} />
      <div className="tc-reactions">
        <button type="button" className="tc-pill" onClick={closeAnd(download)}>Export my data</button>
        <button type="button" className="tc-pill" onClick={() => showDialog(<DeleteDialog />)}>Delete my account</button>
        {blocked.map((other) => <button key={other} type="button" className="tc-pill" onClick={closeAnd(() => client.unblock(other))}>Unblock {other}</button>)}
      </div>
    </Dialog>
  );
}

function DeleteDialog(): ReactElement {
  const { client, user, rename } = useDemo();
  const [status, setStatus] = useState("You leave every room, and your profile is removed. This cannot be undone.");

  async function submit(field: (name: string) => string): Promise<void> {
    // A message that commits after its room was searched would stay.
    await client.flush();
    const { erased, kept } = await deleteUser(user, Boolean(field("erase")), (percent) => setStatus(`Deleting: ${percent} %`));
    await client.logout();

    const exception = kept.length > 0 ? ` Immutable rooms keep theirs: ${kept.join(", ")}` : "";
    history.replaceState(null, "", location.pathname);
    rename(madeUpName(), `Deleted ${user}, and erased ${erased} ${erased === 1 ? "entry" : "entries"}.${exception}`);
  }

  return (
    <Dialog title="Delete your account?" verb="Delete" onSubmit={submit}>
      <p role="status">{status}</p>
      <Field type="checkbox" name="erase" label="Also erase all that I wrote" defaultChecked />
    </Dialog>
  );
}
