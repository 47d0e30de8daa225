const path = require('path');
module.exports = require('fs').readdirSync(__dirname).filter((file) => file !== 'index.js').map((file) => require(path.join(__dirname, file)));
