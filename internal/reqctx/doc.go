// Package reqctx has what travels with a request through the gateway, the worker and the stores, in its context or its
// headers, and the classification of how it ended.
package reqctx
