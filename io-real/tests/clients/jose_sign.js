// Signs a token with `jose`, and prints it.
import { readFileSync } from "node:fs";
import { SignJWT, importPKCS8 } from "jose";

const { alg, key, user } = JSON.parse(readFileSync(0, "utf8"));
const secret = alg === "HS256" ? new TextEncoder().encode(key) : await importPKCS8(key, alg);
const token = new SignJWT({ cap: { "team.*": ["read", "write"] } }).setProtectedHeader({ alg }).setSubject(user);
console.log(JSON.stringify(await token.setAudience("tigerchat").setIssuedAt().setExpirationTime("5m").sign(secret)));
