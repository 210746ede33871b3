import js from "@eslint/js";
import { defineConfig } from "eslint/config";
// package.json stays at TypeScript 6.0, the newest version that typescript-eslint supports.
import typescript from "typescript-eslint";

export default defineConfig({
  files: ["src/*.ts"],
  // These rules forbid `any`, also where it comes from a function such as `JSON.parse`.
  extends: [js.configs.recommended, typescript.configs.recommendedTypeChecked],
  languageOptions: { parserOptions: { projectService: true } },
  rules: {
    "eqeqeq": "error",
    "max-len": ["error", 120],
    "@typescript-eslint/explicit-module-boundary-types": "error",
    "@typescript-eslint/no-non-null-assertion": "error",
    "@typescript-eslint/no-unused-vars": ["error", { ignoreRestSiblings: true }],
  },
});
