/**
 * The harness of the tests of web pages: a browser, the checker of accessibility, and a `jangbu dev` cluster. It needs
 * prepare.sh.
 */

import { execFileSync } from "node:child_process";
import { appendFileSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { test as nodeTest } from "node:test";

const { BINARIES, WORK, CHROMIUM, RETRIED_TESTS } = process.env;

/** Loads the packages that prepare.sh has installed outside the repository. */
const requireInstalled = createRequire(join(WORK, "package.json"));

/**
 * Declares a test, as `test` of node:test does. If the body throws, it runs once more on the same cluster, and the
 * summary of ops/test.sh names the test. The option `timeout` is doubled, to leave time for both attempts.
 */
export function test(name, ...optionsAndBody) {
  const body = optionsAndBody.pop();
  const { timeout = Infinity } = optionsAndBody.pop() ?? {};
  nodeTest(name, { timeout: 2 * timeout }, async (context) => {
    try {
      await body(context);
    } catch (error) {
      console.error(`"${name}" has failed, and runs once more:`, error);
      if (RETRIED_TESTS) appendFileSync(RETRIED_TESTS, `${name}\n`);
      try {
        await body(context);
      } catch (secondError) {
        console.error(`"${name}" has failed again:`, secondError);
        // The second attempt may have failed only because of what the first left in the cluster.
        throw error;
      }
    }
  });
}

/** Starts a headless Chromium, and returns a promise of Playwright's `Browser`. */
export function launchBrowser() {
  const { chromium } = requireInstalled("playwright-core");
  return chromium.launch({ executablePath: CHROMIUM });
}

/** The source of axe-core, for `page.evaluate`. */
export const axe = readFileSync(requireInstalled.resolve("axe-core/axe.min.js"), "utf8");

/** Returns the text of the QR code in a picture of RGBA pixels, or undefined if there is none. */
export const decodeQr = ({ data, width, height }) => requireInstalled("jsqr")(data, width, height)?.data;

/** The cluster's directory. prepare.sh stops the cluster, however a test ends. */
export const CLUSTER = join(WORK, "cluster");

/** Runs a subcommand of `jangbu dev` on the test's cluster, and returns its output. Throws if it fails. */
export function dev(...words) {
  const args = ["dev", ...words, "--dir", CLUSTER, "--timeout", "60s"];
  return execFileSync(join(BINARIES, "jangbu"), args, { encoding: "utf8" });
}
