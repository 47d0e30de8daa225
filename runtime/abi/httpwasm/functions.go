package httpwasm

import (
	"context"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// hostFunction is a function that the guest can import. It receives its arguments on the stack and overwrites the first
// with its result.
type hostFunction struct {
	name, sig string // signature: "iii:I" is (i32, i32, i32) -> i64
	run       func(c *Call, mod api.Module, stack []uint64)
}

// Import implements abi.HostFunction.
func (f hostFunction) Import() (name, signature string, call api.GoModuleFunc) {
	return f.name, f.sig, func(ctx context.Context, mod api.Module, stack []uint64) {
		c := ctx.Value(callContextKey{}).(*Call)
		if ctx.Err() != nil { // the request was canceled or has timed out
			c.Fail(context.Cause(ctx))
		}
		f.run(c, mod, stack)
	}
}

var hostFunctions = []hostFunction{
	{"enable_features", "i:i", (*Call).enableFeatures},
	{"get_config", "ii:i", (*Call).getConfig},
	{"log_enabled", "i:i", (*Call).logEnabled},
	{"log", "iii:", (*Call).log},
	{"get_method", "ii:i", (*Call).getMethod},
	{"set_method", "ii:", (*Call).setMethod},
	{"get_uri", "ii:i", (*Call).getURI},
	{"set_uri", "ii:", (*Call).setURI},
	{"get_protocol_version", "ii:i", (*Call).getProtocolVersion},
	{"get_source_addr", "ii:i", (*Call).getSourceAddr},
	{"get_header_names", "iii:I", (*Call).getHeaderNames},
	{"get_header_values", "iiiii:I", (*Call).getHeaderValues},
	{"set_header_value", "iiiii:", (*Call).setHeaderValue},
	{"add_header_value", "iiiii:", (*Call).addHeaderValue},
	{"remove_header", "iii:", (*Call).removeHeader},
	{"read_body", "iii:I", (*Call).readBody},
	{"write_body", "iii:", (*Call).writeBody},
	{"get_status_code", ":i", (*Call).getStatusCode},
	{"set_status_code", "i:", (*Call).setStatusCode},
}

// functionsByModule maps the name of each import module to its functions.
var functionsByModule = map[string][]hostFunction{Module: hostFunctions, Extension: extensionFunctions}

// Signatures returns the functions that a guest may import from Module or Extension, each with its
// signature written as "iii:I" for (i32, i32, i32) -> i64.
func Signatures(module string) map[string]string {
	return abi.Signatures(functionsByModule[module])
}

// Instantiate registers the host modules, which all guests in r share.
func Instantiate(ctx context.Context, r wazero.Runtime) error {
	for name, functions := range functionsByModule {
		if err := abi.InstantiateHostModule(ctx, r, name, functions); err != nil {
			return err
		}
	}
	return nil
}
