// Installs the packed SDK in an empty project, runs the README's first example against `tigerchat dev`, and type-checks
// all of its examples as a user's code. Then installs an unbuilt checkout in a CommonJS project.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { startDev } from "../test/dev-server.js";

const sdk = fileURLToPath(new URL("..", import.meta.url));
const project = mkdtempSync(join(tmpdir(), "tigerchat-js-"));
const run = (cwd, command, ...flags) => execFileSync(command, flags, { cwd, encoding: "utf8", timeout: 120_000, stdio: ["ignore", "pipe", "inherit"] });

function checkCommonJs() {
  const [checkout, app] = [join(project, "checkout"), join(project, "app")];
  cpSync(sdk, checkout, { recursive: true, filter: (path) => !/(node_modules|dist)$/.test(path) });
  mkdirSync(app);
  writeFileSync(join(app, "package.json"), "{}");
  run(app, "npm", "install", "--prefer-offline", "--omit=dev", "--silent", checkout);
  const imports = 'import { Client } from "tigerchat"; import { fileStore } from "tigerchat/node"; import { Admin } from "tigerchat/server";'
    + 'import { upload } from "tigerchat/attachments"; import { search } from "tigerchat/search";';
  writeFileSync(join(app, "main.ts"), `${imports} console.log(Client.name, fileStore.name, Admin.name, upload.name, search.name, require("tigerchat/package.json").name);`);
  // What TypeScript 5 assumes for CommonJS: a resolution that does not read `exports`.
  const older = { module: "commonjs", moduleResolution: "node10", ignoreDeprecations: "6.0", noEmit: false };
  writeFileSync(join(app, "tsconfig.json"), JSON.stringify({ extends: "../tsconfig.json", compilerOptions: older }));
  execFileSync(join(sdk, "node_modules/.bin/tsc"), { cwd: app, stdio: "inherit" });
  assert.equal(run(app, process.execPath, "main.js"), "Client fileStore Admin upload search tigerchat\n");
}

const dev = await startDev();
try {
  const pack = run(sdk, "npm", "pack", "--ignore-scripts", "--silent", "--pack-destination", project).trim();
  writeFileSync(join(project, "package.json"), '{ "type": "module" }');
  run(project, "npm", "install", "--offline", "--silent", `./${pack}`);

  const readme = readFileSync(join(project, "node_modules/tigerchat/README.md"), "utf8");
  const blocks = (language) => [...readme.matchAll(new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\``, "gms"))].map((match) => match[1]);
  const examples = blocks("js");
  writeFileSync(join(project, "example.js"), examples[0].replace("http://localhost:7878", dev.url));
  assert.equal(run(project, process.execPath, "example.js"), blocks("text")[0]);

  examples.forEach((example, index) => writeFileSync(join(project, `example-${index}.ts`), example));
  const compilerOptions = { strict: true, noEmit: true, module: "nodenext", target: "es2022", types: ["node"], typeRoots: [join(sdk, "node_modules/@types")], skipLibCheck: true };
  writeFileSync(join(project, "tsconfig.json"), JSON.stringify({ compilerOptions }));
  execFileSync(join(sdk, "node_modules/.bin/tsc"), { cwd: project, stdio: "inherit" });
  checkCommonJs();
  console.log(`${pack}: the README's example runs, and its ${examples.length} examples type-check`);
} finally {
  await dev.stop();
  rmSync(project, { recursive: true });
}
