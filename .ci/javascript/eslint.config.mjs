import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  { files: ["src/crates/**"], languageOptions: { globals: globals.browser } },
  { files: ["src/examples/**", "src/tests/**"], languageOptions: { globals: globals.node } },
];
