require('not-installed-either').show(await 'This is a sample, not a module.', import('nor-this'));
