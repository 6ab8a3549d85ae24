// The example on one machine: the cluster, the backend, and the page from Vite. Everything listens on loopback.
import { createHmac } from "node:crypto";
import { once } from "node:events";
import { mkdirSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { fileURLToPath } from "node:url";
import express from "express";
import * as vite from "vite";
import { accounts } from "../backend/accounts.js";
import { notifications } from "../backend/notifications.js";
import { startCluster, stop } from "./cluster.js";

const path = (name: string): string => fileURLToPath(new URL(`../${name}`, import.meta.url));

async function start(): Promise<void> {
  const app = express();
  const server = createServer(app).listen(Number(process.env.PORT ?? 3000), "127.0.0.1");
  await once(server, "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;

  const folder = process.env.DATA ?? path("data");
  mkdirSync(folder, { recursive: true });
  const cluster = await startCluster(folder, `${url}/webhook`);

  // A real application calls its push service here. JSON keeps a user's control characters off the terminal.
  app.use("/webhook", notifications(cluster.webhookSecret, (notification) => console.log("push", JSON.stringify(notification))));

  const cookieSecret = createHmac("sha256", cluster.tokenKey).update("cookie").digest("hex");
  app.use("/api", await accounts({ chatUrl: cluster.url, tokenKey: cluster.tokenKey, cookieSecret }));

  // By default Vite serves any file of the project, which would include the keys in `data`.
  const fs = { allow: [path("web"), path("node_modules")] };
  const page = await vite.createServer({
    root: path("web"),
    logLevel: "warn",
    server: { middlewareMode: true, hmr: { server }, fs },
    optimizeDeps: { force: true, include: ["react/jsx-dev-runtime"] },
  });
  app.use(page.middlewares);

  console.log(`Open ${url}`);
}

for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => void stop(0));

await start().catch((error: unknown) => {
  console.error(`The example cannot start: ${String(error)}`);
  return stop(1);
});
