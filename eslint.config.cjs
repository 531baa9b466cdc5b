// CommonJS, so that NODE_PATH finds the packages that tests/setup/lint-sources installs outside the clone.
const js = require('@eslint/js');
const globals = require('globals');

module.exports = [
  js.configs.recommended,
  { files: ['**/*.js'], languageOptions: { globals: globals.browser } },
];
