module.exports = 'order';
