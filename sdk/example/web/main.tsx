// The page: a chat for the signed-in user.
import { type ReactNode, StrictMode, useState } from "react";
import { createRoot } from "react-dom/client";
import { browserStore } from "tigerchat";
import { ChatProvider } from "tigerchat-react";
import { Chat } from "tigerchat-react/ui";
import "tigerchat-react/ui.css";
import { Account, SignIn } from "./account.js";
import { chatToken, currentSession } from "./api.js";

const firstSession = await currentSession();

function App(): ReactNode {
  const [session, setSession] = useState(firstSession);
  if (!session) return <SignIn onSignedIn={setSession} />;

  return (
    <ChatProvider url={session.chatUrl} user={session.user} token={chatToken} store={browserStore(session.user)}>
      <Account user={session.user} onSignedOut={() => setSession(null)} />
      <Chat />
    </ChatProvider>
  );
}

createRoot(document.getElementById("root")!).render(
  <StrictMode>
    <App />
  </StrictMode>,
);
