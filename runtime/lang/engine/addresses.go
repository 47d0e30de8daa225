package engine

// Addresses locates the variables of the JavaScript engine that Perigee uses although the engine has no API for them.
type Addresses struct {
	Context      uint32 `json:"context"`      // holds the JSContext
	RejectedRoot uint32 `json:"rejectedRoot"` // holds the Set of unhandled rejections
	SetClass     uint32 `json:"setClass"`     // is SetObject::class_
	BufferRoot   uint32 `json:"bufferRoot"`   // holds the cached result of memory.buffer
	BufferLength uint32 `json:"bufferLength"` // holds the size of the heap for which that result is valid
}

// JavaScriptAddresses has an entry for each Engine.Version, which `make engine` prints. Keep the earlier entries, because
// deployed bundles keep their engine.
var JavaScriptAddresses = map[string]Addresses{
	"0.23.0": {Context: 2391244, RejectedRoot: 2391292, SetClass: 2188608, BufferRoot: 2384868, BufferLength: 2384852},
}
