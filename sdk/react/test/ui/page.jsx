// The applications that the components' tests open. The address chooses one, and gives its props.
import { StrictMode, useState } from "react";
import { createRoot } from "react-dom/client";
import { ChatProvider, useClient } from "tigerchat-react";
import { Chat } from "tigerchat-react/ui";
import "tigerchat-react/ui.css";
import { Branded, Support } from "manual";
import { Proofs } from "./proofs.jsx";

const { edge, user, app, ...props } = Object.fromEntries(new URLSearchParams(location.search));

function ExposedClient() {
  window.client = useClient();
}

function Page() {
  const [name, logIn] = useState(user);
  const [token, setToken] = useState();
  const [isShown, setShown] = useState(true);
  Object.assign(window, { logIn, setToken, setShown });
  const App = { branded: Branded, support: Support, proofs: Proofs }[app] ?? Chat;
  return <ChatProvider url={edge} token={token ?? `demo:${name}`} user={name}><ExposedClient />{isShown && <App {...props} />}</ChatProvider>;
}

createRoot(document.querySelector("main")).render(<StrictMode><Page /></StrictMode>);
