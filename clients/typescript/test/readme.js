// Prints the code blocks of README.md as one program, for the given nodes, with JANGBU_CA and JANGBU_TOKEN.
//
//     node test/readme.js HOST:PORT… >readme.js

import { readFileSync } from "node:fs";

const readme = readFileSync(new URL("../README.md", import.meta.url), "utf8");
const blocks = [...readme.matchAll(/^```ts\n(.*?)^```/gms)].map(([, code]) => code).join("\n");
const program = blocks
  .replace(/\["seoul.*?\]/, JSON.stringify(process.argv.slice(2)))
  .replace('"ca.pem"', JSON.stringify(process.env.JANGBU_CA))
  .replace('"…"', "process.env.JANGBU_TOKEN");
// What the last block, which follows the change events for ever, leaves to its reader.
console.log(`const stored = "0-0";\nconst store = async (events, cursor) => process.exit(0);\n${program}`);
