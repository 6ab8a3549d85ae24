// An OpenID provider on loopback, with the development login form of `oidc-provider`. Prints its address.
import { once } from "node:events";
import { createServer } from "node:http";
import { exportJWK, generateKeyPair } from "jose";
import Provider from "oidc-provider";

const server = createServer().listen(0, "127.0.0.1");
await once(server, "listening");
const issuer = `http://127.0.0.1:${server.address().port}`;
const { privateKey } = await generateKeyPair("RS256", { extractable: true });
const provider = new Provider(issuer, {
  clients: [{ client_id: "web", client_secret: "test", redirect_uris: [`${issuer}/done`] }],
  jwks: { keys: [await exportJWK(privateKey)] },
  pkce: { required: () => false },
  features: {
    resourceIndicators: {
      defaultResource: () => "urn:chat",
      useGrantedResource: () => true,
      getResourceServerInfo: () => ({ scope: "chat", accessTokenFormat: "jwt" }),
    },
  },
});
const handle = provider.callback();
server.on("request", (request, response) => (request.url.startsWith("/done") ? response.end() : handle(request, response)));
console.log(`issuer ${issuer}`);
