// Signing in. Each login has its own client and its own page.
import { createRoot } from "react-dom/client";
import { browserStore, ClientError } from "tigerchat";
import { ChatProvider } from "tigerchat-react";
import { App } from "./app.js";
import { PageClient } from "./model/client.js";
import { initialName, keepName } from "./model/identity.js";

const OUTBOX_LIMIT = 200;
const NO_STORAGE = "This browser does not let the page store anything, so a reload loses unsent messages.";

interface Login {
  user: string;
  /** A person typed the name. */
  isChosen: boolean;
  /** Keep the outbox in IndexedDB. */
  isDurable: boolean;
  notice?: string | Error;
}

const root = createRoot(document.querySelector("main")!);

function logIn({ user, isChosen, isDurable, notice }: Login): void {
  const client = new PageClient({
    url: new URL(".", location.href).href,
    token: () => `demo:${user}`,
    user,
    store: isDurable ? browserStore(user) : undefined,
    outboxLimit: OUTBOX_LIMIT,
    verify: isSecureContext,
  });
  client.on("state", (state) => {
    if (state.status === "connected") keepName(user, isChosen);
    if (state.status === "closed" && state.error instanceof ClientError && state.error.reason === "store_failed") {
      logIn({ user, isChosen, isDurable: false, notice: new Error(NO_STORAGE) });
    }
  });

  function rename(next: string, notice?: string): void {
    void client.close();
    logIn({ user: next, isChosen: true, isDurable: true, notice });
  }

  root.render(<ChatProvider key={`${user} ${isDurable}`} client={client}><App client={client} user={user} notice={notice} rename={rename} /></ChatProvider>);
}

logIn({ user: initialName(), isChosen: false, isDurable: true });
