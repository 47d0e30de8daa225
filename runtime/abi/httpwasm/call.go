// Package httpwasm implements the host side of the http-wasm handler ABI (https://http-wasm.io/http-handler-abi). The
// 19 functions of the "http_handler" module let a guest read and modify the request and the response.
//
// The "perigee_handler" module adds extensions, such as reading all request metadata in one call. See Extension.
//
// A guest exports memory, handle_request () -> i64 and handle_response (i32, i32). The low 32 bits of handle_request's
// result say whether to run the next handler. The high 32 bits are then passed to handle_response in the same instance.
//
// Host functions get their request from the context (see Call.Context), so all guests share one host module instance.
// The package starts no goroutines.
package httpwasm

import (
	"context"
	"fmt"
	"net/http"

	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// The ABI's import module and required exports.
const (
	Module         = "http_handler"
	HandleRequest  = "handle_request"
	HandleResponse = "handle_response"
)

// The features that a guest can enable. The host always supports trailers, so enabling them has no effect.
const (
	featureBufferRequest  = 1
	featureBufferResponse = 2
	featureTrailers       = 4

	supportedFeatures = featureBufferRequest | featureBufferResponse | featureTrailers
)

// Call holds the http-wasm state of one request.
type Call struct {
	*abi.Exchange
	features uint32

	requestHeader  abi.Fields
	requestTrailer abi.Fields
	headerCopied   bool
	trailerCopied  bool

	requestHeadBuffer    []byte // buffer reused by requestHead
	requestBytesRead     int64  // how much of the request body the guest has read
	bufferedRequestBody  []byte // request body read so far, if buffering is enabled
	replacementBody      []byte // replacement request body written by the guest
	requestBodyReplaced  bool   // the guest has replaced the request body
	responseBodyReplaced bool   // the guest has replaced the next handler's response body
	responseReadOffset   int    // read offset in the buffered response body
}

// NewCall returns the http-wasm state for one request.
func NewCall(x *abi.Exchange) *Call { return &Call{Exchange: x} }

type callContextKey struct{}

// Context returns a context that carries c to the host functions. Use it for instantiation too, because a guest may
// enable features during startup.
func (c *Call) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, callContextKey{}, c)
}

// Features returns the features that the guest has enabled.
func (c *Call) Features() uint32 { return c.features }

// SetFeatures restores the features that were enabled when the guest's memory was snapshotted after startup.
func (c *Call) SetFeatures(f uint32) { c.features = f }

// Serve calls handle_request and, if the guest asks for it, next and handle_response. export looks up the instance's
// functions. If Serve returns nil, the caller completes the response with Answer.Finish. Errors come from wazero or are
// recorded in the exchange.
func (c *Call) Serve(ctx context.Context, export func(name string) api.Function, next http.Handler) error {
	c.Phase = abi.Requesting
	c.Answer.Guess = true // sniff the Content-Type, unless the guest calls request_head: package guest does its own sniffing
	results, err := export(HandleRequest).Call(ctx)
	if err != nil {
		return err
	}
	if uint32(results[0]) == 0 {
		return nil
	}
	c.Phase = abi.Responding
	panicValue, err := c.runNextHandler(ctx, next)
	if err != nil && panicValue == nil {
		c.Note(err)
		return err
	}
	isError := uint64(0)
	if panicValue != nil {
		isError = 1
	}
	_, err = export(HandleResponse).Call(ctx, results[0]>>32, isError)
	if panicValue != nil {
		panic(panicValue) // propagate the next handler's panic
	}
	return err
}

// runNextHandler runs the next handler. If the handler panics, the panic value is returned as panicValue.
func (c *Call) runNextHandler(ctx context.Context, next http.Handler) (panicValue any, err error) {
	served := false
	defer func() {
		panicValue = recover()
		if aborted, ok := panicValue.(error); ok && served { // Await has aborted the guest.
			panicValue, err = nil, aborted
		}
	}()
	r := c.Request.WithContext(ctx)
	if c.headerCopied {
		r.Header = c.requestHeader.Map()
	}
	if c.trailerCopied {
		r.Trailer = c.requestTrailer.Map()
	}
	c.setBodyForNextHandler(r)
	w := c.Answer.Next()
	if c.Answer.BeforeSend != nil {
		c.Await(func() { err = c.Answer.BeforeSend() })
	}
	if err != nil {
		return nil, err
	}
	c.Await(func() {
		next.ServeHTTP(w, r)
		served = true
	})
	if err := w.Close(); err != nil {
		return nil, fmt.Errorf("next handler: %w", err)
	}
	return nil, nil
}
