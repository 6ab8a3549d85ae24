import { Client as PortableClient, type ClientOptions } from "../client.js";
import { nodeSocket } from "./socket.js";

export * from "../index.js";
export { fileStore } from "./file-store.js";
export { nodeSocket };

/** A user's connection to a cluster. It connects at once, and reconnects until it is closed. */
export class Client extends PortableClient {
  constructor(options: ClientOptions) {
    super({ ...options, socket: options.socket ?? nodeSocket() });
  }
}
