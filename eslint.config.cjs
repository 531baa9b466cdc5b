// CommonJS, so that NODE_PATH finds the packages that tests/lint/lint-sources installs outside the clone.
const js = require('@eslint/js');
const globals = require('globals');

module.exports = [
  js.configs.recommended,
  { files: ['**/*.js'], languageOptions: { globals: globals.browser } },
];
