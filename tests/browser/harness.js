/** The harness of the tests of web pages: a browser, the checker of accessibility, and a `jangbu dev` cluster. It needs prepare.sh. */

import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";

const { BINARIES, WORK, CHROMIUM } = process.env;
const installed = createRequire(join(WORK, "package.json"));

export const launchBrowser = () => installed("playwright-core").chromium.launch({ executablePath: CHROMIUM });
/** The source of axe-core, for `page.evaluate`. */
export const axe = readFileSync(installed.resolve("axe-core/axe.min.js"), "utf8");

/** The cluster's directory. prepare.sh stops the cluster, however a test ends. */
export const CLUSTER = join(WORK, "cluster");
export const dev = (...words) =>
  execFileSync(join(BINARIES, "jangbu"), ["dev", ...words, "--dir", CLUSTER, "--timeout", "60s"], { encoding: "utf8" });
