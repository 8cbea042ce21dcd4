// Calls the JSON API through a generated client, without casts or extra headers. "npm run check"
// generates the types, and checks this file against them.
import { test } from "node:test";
import assert from "node:assert/strict";
import createClient from "openapi-fetch";
import { start } from "../registry.js";

/** @typedef {import("openapi-fetch").Client<import("./api.js").paths>} Client */

/** Returns the data of a successful response.
 * @template T
 * @param {Promise<{ data?: T, error?: unknown, response: Response }>} request
 * @returns {Promise<T>} */
async function ok(request) {
  const { data, error, response } = await request;
  assert.ok(data, `${response.url}: ${response.status} ${JSON.stringify(error)}`);
  assert.equal(response.headers.get("Warning"), null);
  return data;
}

test("a generated client reads and changes a registry", async (t) => {
  const registry = await start(`version: 0.1
http: {addr: "127.0.0.1:0"}
storage: {elliptics: {embedded: DIR/data}, delete: {enabled: true}}
auth: {htpasswd: {realm: test, path: DIR/htpasswd}}
policy:
  access: [{name: all, repositories: ["**"], push: [users], delete: [users], admin: [alice]}]
  quotas: [{name: shop, prefix: shop, bytes: 1GiB}]
`, { htpasswd: "alice:$2a$04$33A816fFnBJuFEjnhWvs6uzyP42onmjjJsFk4qqCXtF7XhXuHDnYm\n" }); // the password is alice
  t.after(() => registry.stop());
  const repository = "shop/app";
  const first = await registry.push(repository, { tags: ["1", "latest"], user: "alice:alice" });
  const second = await registry.push(repository, { tags: ["2", "latest"], layers: ["newer"], user: "alice:alice" });

  /** @type {Client} */
  const alice = createClient({ baseUrl: registry.url, headers: { Authorization: "Basic " + btoa("alice:alice") } });
  const token = await ok(alice.POST("/ui/tokens/create", { body: { robot: "ci", repositories: ["shop/**"], actions: ["push", "delete"], days: 3 } }));
  const access = await ok(alice.GET("/ui/access"));
  assert.deepEqual(access.tokens.map((one) => [one.id, one.expires_soon]), [[token.id, true]]);
  assert.equal((await ok(alice.GET("/ui/cluster"))).status, "ok");

  /** @type {Client} */
  const robot = createClient({ baseUrl: registry.url, headers: { Authorization: "Bearer " + token.secret } });
  const list = await ok(robot.GET("/ui/", { params: { query: { sort: "name", n: 500 } } }));
  assert.deepEqual(list.repositories.map((one) => one.name), [repository]);
  assert.equal((await ok(robot.GET("/ui/repository/{name}", { params: { path: { name: repository } } }))).tags, 3);
  const path = { reference: repository + ":1" };
  const image = await ok(robot.GET("/ui/image/{reference}", { params: { path } }));
  assert.equal(image.digest, first);
  assert.deepEqual((await ok(robot.GET("/ui/packages/{reference}", { params: { path } }))).packages, []);
  assert.equal((await ok(robot.GET("/ui/compare", { params: { query: { repository, from: "1", to: "2" } } }))).to.digest, second);
  assert.equal((await ok(robot.GET("/ui/space", { params: { query: { refresh: 1 } } }))).quotas?.[0].tags, 3);

  const move = { repository, tag: "latest", version: first };
  assert.equal((await ok(robot.GET("/ui/undelete", { params: { query: move } }))).now.digest, second);
  assert.equal((await ok(robot.POST("/ui/undelete", { body: move }))).previous, second);
  assert.equal((await ok(robot.GET("/ui/delete", { params: { query: { repository, tag: ["1", "2"] } } }))).images.length, 2);
  assert.deepEqual((await ok(robot.POST("/ui/delete", { body: { repository, tag: "2" } }))).tags, ["2"]);
  assert.deepEqual((await ok(robot.GET("/ui/deleted"))).images.map((one) => one.tags), [["2"]]);
  assert.equal((await ok(robot.GET("/ui/free", { params: { query: { scope: "shop/" } } }))).repositories?.[0].name, repository);
  assert.equal((await ok(robot.POST("/ui/free", { body: { repository } }))).quotas?.[0].tags, 2);

  assert.equal((await ok(alice.POST("/ui/tokens/revoke", { body: { id: token.id } }))).id, token.id);
  const refused = await robot.GET("/ui/");
  assert.equal(refused.response.status, 401);
  assert.match(refused.error?.error ?? "", /was revoked/);

  /** @type {Client} */
  const anonymous = createClient({ baseUrl: registry.url });
  assert.equal((await ok(anonymous.GET("/ui/login"))).providers, undefined);
  assert.ok((await ok(anonymous.POST("/ui/login", { body: { name: "alice", password: "alice" } }))).signed_in);
  assert.ok(!(await ok(anonymous.POST("/ui/logout", { body: {} }))).signed_in);
});
