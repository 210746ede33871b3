// Runs a bundle with only the globals that a browser has too.

const { readFileSync } = require("node:fs");
const { runInNewContext } = require("node:vm");

runInNewContext(readFileSync(process.argv[2], "utf8"), {
  AbortController, TextEncoder, URL, URLSearchParams, clearTimeout, console, fetch, performance, setTimeout,
  crypto: require("node:crypto").webcrypto,
});
