module.exports = 'pool';
