// A development cluster and its search service, as child processes that end with this one.
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { Readable } from "node:stream";
import getPort from "get-port";

const SERVER = process.env.TIGERCHAT ?? "tigerchat";
const SEARCH = process.env.TIGERCHAT_SEARCH ?? "tigerchat-search";
const HOST = "127.0.0.1";

export interface Cluster {
  url: string;
  tokenKey: string;
  webhookSecret: string;
}

const stopping = new AbortController();
const exits: Promise<unknown>[] = [];

export async function startCluster(folder: string, webhookUrl: string): Promise<Cluster> {
  const keyFile = join(folder, "token.key");
  const secretFile = join(folder, "webhook.secret");
  const hasSearch = !spawnSync(SEARCH, ["--help"]).error;
  const searchAddress = `${HOST}:${await getPort({ host: HOST })}`;

  const output = run(SERVER, [
    ...["dev", "--dir", join(folder, "cluster"), "--port", "0", "--line-port", "0"],
    ...["--token-key", keyFile, "--webhook", webhookUrl, "--webhook-secret", secretFile],
    ...(hasSearch ? ["--search", `http://${searchAddress}`] : []),
  ]);
  const url = await firstUrl(output);

  if (hasSearch) startSearch(join(folder, "search"), searchAddress, url);
  else console.log(`Search is off, because ${SEARCH} is not installed.`);

  return { url, tokenKey: readFileSync(keyFile, "utf8"), webhookSecret: readFileSync(secretFile, "utf8").trim() };
}

/** Ends this process once the children have released their files. */
export async function stop(code: number): Promise<never> {
  stopping.abort();
  await Promise.allSettled(exits);
  process.exit(code);
}

function startSearch(folder: string, address: string, chatUrl: string): void {
  if (!existsSync(folder)) execFileSync(SEARCH, ["init", folder, "--dev"], { stdio: "pipe" });

  // The cluster has another port at each start.
  const file = join(folder, "search.toml");
  writeFileSync(file, readFileSync(file, "utf8").replace(/^urls = .*/m, `urls = ["${chatUrl.replace("http", "ws")}"]`));

  run(SEARCH, ["run", "--config", file], { TIGERCHAT_INDEX_LISTEN: address, TIGERCHAT_LISTEN_ADMIN: `${HOST}:0` }).resume();
}

function run(program: string, flags: string[], settings: Record<string, string> = {}): Readable {
  const env = { PATH: process.env.PATH, TIGERCHAT_LOG_LEVEL: "error", ...settings };
  const child = spawn(program, flags, { env, stdio: ["ignore", "pipe", "inherit"] });
  exits.push(once(child, "exit"));
  stopping.signal.addEventListener("abort", () => child.kill());

  const fail = (cause: string): void => {
    if (stopping.signal.aborted) return;
    console.error(`${program} ${cause}`);
    void stop(1);
  };
  child.on("error", (error) => fail(`cannot start: ${error.message}`));
  child.on("exit", (code, signal) => fail(`has ended with ${code ?? signal}`));
  return child.stdout;
}

function firstUrl(output: Readable): Promise<string> {
  return new Promise((resolve) => {
    createInterface({ input: output }).on("line", (line) => {
      const url = /http:\/\/[\w.]+:\d+/.exec(line)?.[0];
      if (url) resolve(url);
    });
  });
}
