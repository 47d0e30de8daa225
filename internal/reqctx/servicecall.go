package reqctx

import (
	"encoding/json"
	"net/http"
	"net/url"
)

// ServiceCall has the fields of a ServiceCall (runtime/lang/js/platform/service-call.ts) that nodes need.
type ServiceCall struct {
	Entrypoint string  `json:"entrypoint"`
	Session    bool    `json:"session"`
	Member     *string `json:"member"`
}

// ServiceCallOf describes the request of a service binding. For any other request, it returns the zero ServiceCall.
func ServiceCallOf(h http.Header) ServiceCall {
	if len(h[serviceHeader]) == 0 {
		return ServiceCall{}
	}
	var c ServiceCall
	text, _ := url.PathUnescape(h[serviceHeader][0])
	_ = json.Unmarshal([]byte(text), &c) // the callee rejects a malformed header
	return c
}

// IsRPC reports whether the request calls a method, with or without a session. Its URL then has no meaning.
func (c ServiceCall) IsRPC() bool { return c.Session || c.Member != nil }

// NamesEntrypoint reports whether the request is for an entry point that clients cannot reach. The function's files and cached
// responses belong to the default one.
func (c ServiceCall) NamesEntrypoint() bool { return c.Entrypoint != "" && c.Entrypoint != "default" }
