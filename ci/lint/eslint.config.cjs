// ESLint configuration of ci/verify, which sets NODE_PATH to the installed packages.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  { ignores: ["bin/console/**", "perf/src/html/**"], languageOptions: { globals: globals.node } },
  { files: ["bin/console/**/*.js", "perf/src/html/**/*.js"], languageOptions: { globals: globals.browser } },
];
