// Builds the module that a page can import without a bundler, as the demo does. Fails if the package is above its limit.
import { readFileSync } from "node:fs";
import { gzipSync } from "node:zlib";
import { buildSync } from "esbuild";

const LIMIT = 750_000;
const outfile = "dist/standalone.js";

buildSync({ entryPoints: ["dist/index.js"], outfile, bundle: true, minify: true, format: "esm", target: "es2022" });
buildSync({
  entryPoints: ["scripts/development.js"], outdir: "dist", bundle: true, external: ["./index.js"], format: "esm", target: "es2022", loader: { ".wasm": "binary" },
});

const [script, module] = [outfile, "wasm/device_bg.wasm"].map((file) => gzipSync(readFileSync(file), { level: 9 }).length);
console.log(`gzipped: ${script} bytes of JavaScript and ${module} of WebAssembly (limit ${LIMIT} together)`);
if (script + module > LIMIT) process.exitCode = 1;
