// A `tigerchat dev` behind a proxy that serves this checkout's index.html, which may be newer than the one in the binary.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { connect } from "node:net";
import { startServer } from "./server.js";

const PAGE = readFileSync(new URL("../index.html", import.meta.url));

export async function startSite(...flags) {
  let server = await startServer(0, flags);
  const sockets = new Set();
  const target = () => ({ host: "127.0.0.1", port: new URL(server.url).port });

  const proxy = createServer((incoming, response) => {
    if (incoming.url.split("?")[0] === "/") return response.writeHead(200, { "Content-Type": "text/html" }).end(PAGE);
    const outgoing = request({ ...target(), method: incoming.method, path: incoming.url, headers: incoming.headers }, (answer) => {
      answer.pipe(response.writeHead(answer.statusCode, answer.headers));
    });
    incoming.pipe(outgoing.on("error", () => response.destroy()));
  });
  proxy.on("upgrade", (incoming, socket) => {
    const upstream = connect(target());
    for (const end of [socket, upstream]) end.on("error", () => {}).on("close", () => [socket, upstream].forEach((each) => each.destroy()));
    const headers = Object.entries(incoming.headers).map(([name, value]) => `${name}: ${value}\r\n`);
    upstream.write(`GET ${incoming.url} HTTP/1.1\r\n${headers.join("")}\r\n`);
    socket.pipe(upstream).pipe(socket);
    sockets.add(socket);
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");

  return {
    url: "http://127.0.0.1:" + proxy.address().port + "/",
    async rpc(user, method, params, scheme = "demo") {
      const body = JSON.stringify({ id: 1, [method]: params });
      const reply = await (await fetch(`${server.url}v1/rpc`, { method: "POST", headers: { Authorization: `Bearer ${scheme}:${user}` }, body })).json();
      if (reply.error) throw new Error(reply.error.message);
      return reply[method];
    },
    /** Replaces the cluster with a new, empty one. */
    async replace() {
      const old = server;
      server = await startServer(0, flags);
      await old.stop();
    },
    async stop() {
      for (const socket of sockets) socket.destroy();
      proxy.close();
      proxy.closeAllConnections();
      return server.stop();
    },
  };
}
