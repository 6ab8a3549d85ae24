// The applications that the components' tests open. The address chooses one, and gives its props.
import { StrictMode, useState } from "react";
import { createRoot } from "react-dom/client";
import { ChatProvider } from "tigerchat-react";
import { Chat } from "tigerchat-react/ui";
import "tigerchat-react/ui.css";
import { Branded, Support } from "manual";

const { edge, user, app, ...props } = Object.fromEntries(new URLSearchParams(location.search));

function Page() {
  const [name, logIn] = useState(user);
  Object.assign(window, { logIn });
  const App = app === "branded" ? Branded : app === "support" ? Support : Chat;
  return <ChatProvider url={edge} token={`demo:${name}`} user={name}><App {...props} /></ChatProvider>;
}

createRoot(document.querySelector("main")).render(<StrictMode><Page /></StrictMode>);
