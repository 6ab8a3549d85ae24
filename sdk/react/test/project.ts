// A new Vite project with the packed packages and the examples of this README and the repository's.
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import type { ViteDevServer } from "vite";

const MAIN = `import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import App from "./App";
import Short from "./Short";
createRoot(document.getElementById("root")!).render(<StrictMode>{location.search ? <App /> : <Short />}</StrictMode>);`;
const PAGE = '<!doctype html><meta charset="utf-8"><link rel="icon" href="data:,"><div id="root"></div><script type="module" src="/main.tsx"></script>';

/** The examples of the components' page, as one module. */
export function componentExamples(): string {
  return [...readFileSync("../../docs/clients/components.md", "utf8").matchAll(/^```tsx\n(.*?)^```/gms)].map(([, code]) => code).join("");
}

/** Type-checks the example, and serves React's development build: only that has strict mode. */
export async function serveExample(root: string, edge: string): Promise<ViteDevServer> {
  const npm = (cwd: string, ...flags: string[]): string => execFileSync("npm", [...flags, "--ignore-scripts", "--loglevel=error"], { cwd, encoding: "utf8" }).trim();
  const write = (name: string, text: string): void => writeFileSync(join(root, name), text);
  const { devDependencies } = JSON.parse(readFileSync("package.json", "utf8")) as { devDependencies: Record<string, string> };
  const packs = ["../js", "."].map((folder) => `./${npm(folder, "pack", "--silent", "--pack-destination", root).split("\n").at(-1)}`);
  const others = ["vite", "react", "react-dom", "@types/react", "@types/react-dom"].map((name) => `${name}@${devDependencies[name]}`);
  write("package.json", '{ "type": "module" }');
  npm(root, "install", "--prefer-offline", "--no-audit", ...packs, ...others);

  for (const [name, readme] of Object.entries({ App: join(root, "node_modules/tigerchat-react/README.md"), Short: "../../README.md" })) {
    write(`${name}.tsx`, /^```tsx\n(.*?)^```/ms.exec(readFileSync(readme, "utf8"))![1]!.replace("http://localhost:7878", edge));
  }
  write("Components.tsx", componentExamples());
  write("main.tsx", MAIN);
  write("index.html", PAGE);
  write("tsconfig.json", JSON.stringify({ compilerOptions: { strict: true, noEmit: true, jsx: "react-jsx", module: "preserve", target: "es2022", skipLibCheck: true } }));
  execFileSync(resolve("node_modules/.bin/tsc"), { cwd: root, stdio: "inherit" });

  const vite = (await import(pathToFileURL(join(root, "node_modules/vite/dist/node/index.js")).href)) as typeof import("vite");
  const server = await vite.createServer({ root, logLevel: "error", server: { host: "127.0.0.1", port: 0 }, optimizeDeps: { include: ["react/jsx-dev-runtime"] } });
  return server.listen();
}
