// A registry for the tests: the program as it is released, and images to push.
import { spawn, execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

const root = new URL("../..", import.meta.url).pathname;
let program = process.env.ELLIPTICS_REGISTRY ?? "";

/** @typedef {{ url: string, stop: () => Promise<void>, push: Push }} Registry */
/** @typedef {(repository: string, image: Image) => Promise<string>} Push */
/** @typedef {{ tags?: string[], layers?: string[], labels?: Record<string, string>, commands?: string[], architecture?: string, subject?: string, artifactType?: string, layerType?: string, user?: string }} Image */

/** Starts a registry in a new directory.
 * @param {string} [configuration] YAML; DIR stands for the directory, and PORT for the port
 * @param {Record<string, string>} [files] in the directory
 * @returns {Promise<Registry>} */
export async function start(configuration = "", files = {}) {
  const dir = mkdtempSync(join(tmpdir(), "elliptics-registry-"));
  if (!program) {
    program = join(tmpdir(), `elliptics-registry-${process.pid}`);
    execFileSync("go", ["build", "-o", program, "./cmd/elliptics-registry"], { cwd: root, stdio: "inherit" });
    process.on("exit", () => rmSync(program, { force: true }));
  }
  for (const [name, content] of Object.entries(files)) writeFileSync(join(dir, name), content);
  const free = await freePort();
  const args = ["serve", "--listen", `127.0.0.1:${free}`];
  if (configuration) {
    writeFileSync(join(dir, "config.yml"), configuration.replaceAll("DIR", dir).replaceAll("PORT", free));
    args.push("--config", join(dir, "config.yml"));
  } else {
    args.push("--data", join(dir, "data"));
  }
  const running = spawn(program, args, { stdio: ["ignore", "pipe", "pipe"], env: { ...process.env, XDG_STATE_HOME: dir } });
  const ended = new Promise((resolve) => { running.once("exit", resolve); });
  const port = await new Promise((resolve, reject) => {
    let log = "";
    const timer = setTimeout(() => reject(new Error(`the registry does not say its address: ${log}`)), 60_000);
    /** @param {Buffer} text */
    const read = (text) => {
      log += text;
      const found = /(?:localhost|127\.0\.0\.1):([1-9][0-9]+)/.exec(log);
      if (!found) return;
      clearTimeout(timer);
      resolve(found[1]);
    };
    running.stdout.on("data", read);
    running.stderr.on("data", read);
    running.once("exit", (status) => reject(new Error(`the registry ended with status ${status}: ${log}`)));
  });
  const url = `http://127.0.0.1:${port}`;
  return {
    url,
    push: (repository, image) => push(url, repository, image),
    stop: async () => {
      running.kill("SIGTERM");
      await ended;
      rmSync(dir, { recursive: true, force: true });
    },
  };
}

/** @returns {Promise<string>} */
function freePort() {
  return new Promise((resolve, reject) => {
    const server = createServer().once("error", reject);
    server.listen(0, "127.0.0.1", () => {
      const address = /** @type {import("node:net").AddressInfo} */ (server.address());
      server.close(() => resolve(String(address.port)));
    });
  });
}

/** @param {string | Buffer} content */
const digestOf = (content) => "sha256:" + createHash("sha256").update(content).digest("hex");

/** Pushes an image, and returns its digest.
 * @param {string} url
 * @param {string} repository
 * @param {Image} image */
async function push(url, repository, image) {
  /** @type {Record<string, string>} */
  const login = image.user ? { Authorization: "Basic " + Buffer.from(image.user).toString("base64") } : {};
  /** @param {string} path
   * @param {RequestInit} request */
  const send = async (path, request) => {
    const answer = await fetch(new URL(path, url), { ...request, headers: { ...request.headers, ...login } });
    if (!answer.ok) throw new Error(`${request.method} ${path}: ${answer.status} ${await answer.text()}`);
    return answer;
  };
  /** @param {string} content
   * @param {string} mediaType */
  const blob = async (content, mediaType) => {
    const begun = await send(`/v2/${repository}/blobs/uploads/`, { method: "POST" });
    const location = new URL(begun.headers.get("Location") ?? "", url);
    location.searchParams.set("digest", digestOf(content));
    await send(location.href, { method: "PUT", body: content });
    return { mediaType, digest: digestOf(content), size: Buffer.byteLength(content) };
  };
  const layers = image.layers ?? ["a layer of " + repository];
  const config = {
    architecture: image.architecture ?? "amd64", os: "linux",
    config: { Cmd: ["/app"], Labels: image.labels },
    history: layers.map((_, i) => ({ created_by: image.commands?.[i] ?? "COPY app /app # buildkit" })),
    rootfs: { type: "layers", diff_ids: layers.map(digestOf) },
  };
  const manifest = JSON.stringify({
    schemaVersion: 2, mediaType: "application/vnd.oci.image.manifest.v1+json", artifactType: image.artifactType,
    config: await blob(JSON.stringify(config), "application/vnd.oci.image.config.v1+json"),
    layers: await Promise.all(layers.map((l) => blob(l, image.layerType ?? "application/vnd.oci.image.layer.v1.tar+gzip"))),
    subject: image.subject && { mediaType: "application/vnd.oci.image.manifest.v1+json", digest: image.subject, size: 1 },
  });
  for (const reference of image.tags ?? [digestOf(manifest)]) {
    await send(`/v2/${repository}/manifests/${reference}`, { method: "PUT", body: manifest, headers: { "Content-Type": "application/vnd.oci.image.manifest.v1+json" } });
  }
  return digestOf(manifest);
}
