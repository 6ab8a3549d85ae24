// Signing in and out.
import { type ReactNode, useState } from "react";
import { useClient } from "tigerchat-react";
import { type Session, signIn, signOut } from "./api.js";

export function SignIn({ onSignedIn }: { onSignedIn: (session: Session) => void }): ReactNode {
  const [error, setError] = useState<Error>();

  return (
    <form className="sign-in" action={(form) => signIn(form.get("name") as string).then(onSignedIn, setError)}>
      <h1>TigerChat example</h1>
      <label htmlFor="name">Your name</label>
      <input id="name" name="name" required autoFocus />
      <button>Sign in</button>
      {error && <p role="alert">{error.message}</p>}
    </form>
  );
}

export function Account({ user, onSignedOut }: { user: string; onSignedOut: () => void }): ReactNode {
  const client = useClient();
  const [error, setError] = useState<Error>();

  async function leave(): Promise<void> {
    if (!client) return;

    // A logout clears this browser's copy of the user's messages, including those that were never sent.
    const hasUnsent = client.failed.length > 0 || client.pending.some(({ method }) => method !== "read");
    if (hasUnsent && !confirm("Some messages have not been sent. Discard them?")) return;

    await signOut();
    await client.logout();
    onSignedOut();
  }

  return (
    <header className="account">
      <bdi>{user}</bdi>
      {error && <span role="alert">{error.message}</span>}
      <button onClick={() => void leave().catch(setError)}>Sign out</button>
    </header>
  );
}
