// The module's source under the condition "development". Vite's server moves a dependency's code away from its other files.
import bytes from "../wasm/device_bg.wasm";

export function fetchModule(url) {
  return url ? fetch(url) : Promise.resolve(bytes);
}
