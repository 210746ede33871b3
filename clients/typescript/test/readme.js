// Prints the code blocks of README.md and of the page on single transfers as one program, for the given nodes, with
// JANGBU_CA and JANGBU_TOKEN.
//
//     node test/readme.js HOST:PORT… >readme.js

import { readFileSync } from "node:fs";

function blocksOf(path) {
  const page = readFileSync(new URL(path, import.meta.url), "utf8");
  return [...page.matchAll(/^```ts\n(.*?)^```/gms)].map(([, code]) => code);
}

const [firstPayment, ...others] = blocksOf("../README.md");
const program = [firstPayment, ...blocksOf("../../../docs/reference/library-transfers.md"), ...others]
  .join("\n")
  .replace(/\["seoul.*?\]/, JSON.stringify(process.argv.slice(2)))
  .replace('"ca.pem"', JSON.stringify(process.env.JANGBU_CA))
  .replace('"…"', "process.env.JANGBU_TOKEN");
// What the last block, which follows the change events for ever, leaves to its reader.
console.log(`const stored = "0-0";\nconst store = async (events, cursor) => process.exit(0);\n${program}`);
