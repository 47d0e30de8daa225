// The engine stops without an exception when it evaluates import.meta. The bundler gives each module an object of its own
// (builder/source/nodelocation.go), and replaces the uses that are left with this one.
//perigee:provides perigeeImportMeta
Object.defineProperty(globalThis, 'perigeeImportMeta', { value: {} });
