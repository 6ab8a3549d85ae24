// An application with the React components, for the test with Vite.
import { createElement } from "react";
import { createRoot } from "react-dom/client";
import { browserStore, Client } from "tigerchat";
import { encryption } from "tigerchat-e2ee";
import { ChatProvider } from "tigerchat-react";
import { Chat } from "tigerchat-react/ui";
import "tigerchat-react/ui.css";

const { url, user, offline } = Object.fromEntries(new URLSearchParams(location.search));
const token = () => (offline ? Promise.reject(new Error("offline")) : `demo:${user}`);
const client = (window.client = new Client({ url, token, user, tenant: 1, store: browserStore(user) }));

window.secure = await encryption(client);
createRoot(document.querySelector("main")).render(createElement(ChatProvider, { client }, createElement(Chat, { encryption: window.secure })));
