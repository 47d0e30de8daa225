module.exports = 'audit';
