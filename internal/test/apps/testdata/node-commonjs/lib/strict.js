// A comment may precede the directive.
'use strict';
module.exports = [typeof __dirname, (function () { return this === undefined; })()];
