// The source of the entry point for the condition "development". It contains the WebAssembly module, because Vite's server
// moves a dependency's code away from its other files.
import bytes from "../wasm/device_bg.wasm";
import { encryption as open } from "./index.js";

export * from "./index.js";

export function encryption(client, options = {}) {
  return open(client, { ...options, wasm: options.wasm ?? bytes });
}
