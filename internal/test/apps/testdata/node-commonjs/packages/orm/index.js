const fs = require('fs');
const path = require('path');
const load = (name) => require(name);
exports.open = load;
exports.plugin = (name) => require(`plugin-${name}`);
exports.helper = () => load('orm-helper');
exports.template = () => fs.readFileSync(path.join(__dirname, 'templates', 'table.sql'), 'utf8');
exports.sources = () => ['./parts/a.js'].map((file) => fs.readFileSync(require.resolve(file), 'utf8'));
