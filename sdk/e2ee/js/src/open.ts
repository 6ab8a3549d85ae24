// The start of a device.
import type { Client } from "tigerchat";
import { Encryption } from "./encryption.js";
import { closed } from "./errors.js";
import { deviceOptions, type EncryptionOptions } from "./options.js";
import { type Description, Port } from "./port.js";
import { indexedDbStore } from "./stores/indexed-db.js";

/** Opens this device, and registers it if it is new. It runs until it or the client is closed. */
export async function encryption(client: Client, options: EncryptionOptions = {}): Promise<Encryption> {
  const { user } = await client.call("whoami", {}, { signal: options.signal });
  const { store = indexedDbStore(user), onLinkCode, approve, signal, wasm } = options;
  const port = new Port({ client, store, wasm, options: deviceOptions(options) }, approve);
  port.listen((event) => event.type === "link_code" && onLinkCode?.(event.code));
  port.signal.addEventListener("abort", client.on("state", (state) => state.status === "closed" && void port.close(state.error ?? closed())));
  signal?.addEventListener("abort", () => void port.close(closed()), { signal: port.signal });
  try {
    const description = await port.run<Description>("describe");
    await port.loadFailures();
    return new Encryption(client, port, store, description);
  } catch (error) {
    await port.close(closed());
    throw error;
  }
}
