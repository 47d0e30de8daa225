exports.name = 'memory';
