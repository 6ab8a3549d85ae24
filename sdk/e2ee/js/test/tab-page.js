// The page of browser.js.
import { Client } from "tigerchat";
import * as e2ee from "tigerchat-e2ee";

window.e2ee = e2ee;
window.asked = 0;

/** With `asTenant`, the server's replies name that tenant, because a development cluster has only one. */
window.connect = ({ asTenant = 1, isOffline, ...options }) => {
  const socket = (url, subprotocol, events) => {
    const opened = new WebSocket(url, subprotocol);
    opened.onopen = () => (window.isOffline ? opened.close() : events.open());
    opened.onmessage = ({ data }) => events.message(data.replaceAll('"tenant":1', `"tenant":${asTenant}`));
    opened.onclose = ({ code }) => events.close(code);
    return opened;
  };
  window.isOffline = isOffline;
  window.client = new Client({ ...options, socket });
};

window.start = async ({ store, answer, links, ...options } = {}) => {
  if (store) options.store = e2ee.indexedDbStore(store);
  if (links) options.onLinkCode = (code) => (window.code = code);
  if (answer !== undefined) {
    options.approve = () => {
      window.asked++;
      return answer === "never" ? new Promise(() => {}) : answer;
    };
  }

  try {
    window.secure = await e2ee.encryption(window.client, options);
    return window.secure.device;
  } catch (error) {
    return error.reason ?? String(error);
  }
};

// An open transaction would block the other tabs in the browser itself.
let transactions = 0;
const { transaction } = IDBDatabase.prototype;
IDBDatabase.prototype.transaction = function (...values) {
  const begun = transaction.apply(this, values);
  transactions++;
  for (const name of ["complete", "abort"]) begun.addEventListener(name, () => transactions--);
  return begun;
};

window.stopWhenIdle = async () => {
  while (transactions > 0) await new Promise((resolve) => setTimeout(resolve));
  // eslint-disable-next-line no-debugger -- It stands for a suspension.
  debugger;
};
