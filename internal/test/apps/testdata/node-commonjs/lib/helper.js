const loadedAtFirst = module.loaded;
exports.describe = (relative) => [require.main === module, relative(module.parent.filename), relative(require.main.filename), relative(module.id), loadedAtFirst, module.loaded];
