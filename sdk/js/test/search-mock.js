// A stand-in for the search service. Every query has two pages of one hit, except "refused". The first page of "outage" is partial.
import { once } from "node:events";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";

export async function startSearchMock() {
  const requests = [];
  const server = createServer(async (request, response) => {
    const body = await json(request);
    requests.push({ headers: request.headers, body });
    const [{ query = "any" }, seq] = [body, body.cursor ?? "1"];
    const hit = { room: "r", epoch: "1", seq, user: "bob", time: "1", body: query, text: `${query} ${seq}`, highlights: [{ start: 0, end: query.length }] };
    const error = query === "refused" && { error: { code: 10001, name: "malformed", temporary: false, message: "refused" } };
    const page = { hits: [hit], cursor: body.cursor ? undefined : "2", partial: (query === "outage" && !body.cursor) || undefined };
    response.writeHead(error ? 400 : 200, { "Content-Type": "application/json" }).end(JSON.stringify(error || page));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const stop = () => {
    server.close();
    server.closeAllConnections();
  };
  return { url: `http://127.0.0.1:${server.address().port}`, requests, stop };
}
