require('./generated-at-install');
