// An application with the React hooks, for the test of the installed package.
import { createElement } from "react";
import { createRoot } from "react-dom/client";
import { Client } from "tigerchat";
import { encryption } from "tigerchat-e2ee";
import { ChatProvider, useInbox, useTimeline } from "tigerchat-react";

const { url, user, room } = Object.fromEntries(new URLSearchParams(location.search));

function Chat(options) {
  const [{ messages, send }, { rooms }] = [useTimeline(room, options), useInbox(options)];
  window.send = send;
  return `messages: ${messages.map(({ text, unreadable }) => unreadable ?? text)}; last: ${rooms[0]?.last?.body}`;
}

const [client, root] = [new Client({ url, token: `demo:${user}` }), createRoot(document.querySelector("main"))];
const render = (encryption) => root.render(createElement(ChatProvider, { client }, createElement(Chat, { encryption })));
render(undefined);
window.start = async () => render((window.secure = await encryption(client, { wasm: "/device.wasm" })));
