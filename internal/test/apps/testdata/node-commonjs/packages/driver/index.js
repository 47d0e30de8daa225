module.exports = 'driver';
