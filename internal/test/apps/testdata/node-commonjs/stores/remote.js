exports.name = require('not-installed').name;
