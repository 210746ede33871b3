// The rules for all JavaScript. The TypeScript library's sources have their own configuration.

import js from "@eslint/js";
import html from "eslint-plugin-html";
import { defineConfig } from "eslint/config";
import globals from "globals";

const PAGES = ["ops/console/src/web/**", "services/vouchers/src/page/**", "simulation/src/report/**", "**/*.html"];

/** These tests run on Node.js, and pass functions to a browser. */
const BROWSER_TESTS = ["ops/console/tests/**", "services/vouchers/tests/page/**", "tests/browser/**"];

export default defineConfig(
  js.configs.recommended,
  { rules: { "no-unused-vars": ["error", { ignoreRestSiblings: true }] } },
  { ignores: PAGES, languageOptions: { globals: globals.nodeBuiltin } },
  { files: [...PAGES, ...BROWSER_TESTS], languageOptions: { globals: globals.browser } },
  { files: ["services/vouchers/src/page/worker.js"], languageOptions: { globals: globals.serviceworker } },
  { files: ["**/jest.test.js"], languageOptions: { globals: { ...globals.node, ...globals.jest } } },
  { files: ["**/*.html"], plugins: { html } },
);
