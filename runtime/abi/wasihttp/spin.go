package wasihttp

import (
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/internal/manifest/spin"
)

// absentSpinInterfaces has the prefixes of Spin's other interfaces. A component in Python imports them all, whether or not
// it calls them.
var absentSpinInterfaces = []string{"fermyon:spin/", "spin:mqtt/", "spin:mysql/", "spin:postgres/", "spin:redis/", "wasi:otel/"}

func isAbsentSpinInterface(iface string) bool {
	return slices.ContainsFunc(absentSpinInterfaces, func(prefix string) bool { return strings.HasPrefix(iface, prefix) })
}

// routeSpinRequest adds Spin's headers to the request of a Spin application. It returns false if none of the application's
// routes matches.
func (c *Call) routeSpinRequest() bool {
	env := spin.Env(c.config.Env)
	if !env.IsApp() {
		return true
	}

	r := *c.Request
	uri := origin.RequestTarget(r.URL)
	path, _, _ := strings.Cut(uri, "?")
	r.Header = env.Match(path)
	if r.Header == nil {
		return false
	}

	scheme := "http://"
	if isSecure(c.Request) {
		scheme = "https://"
	}
	r.Header.Set("Spin-Full-Url", scheme+r.Host+uri)
	r.Header.Set("Spin-Client-Addr", clientAddress(c.Request))

	for name, values := range c.Request.Header {
		if isForged := r.Header[name] != nil || strings.HasPrefix(name, "Spin-Path-Match-"); !isForged {
			r.Header[name] = values
		}
	}
	c.Request = &r
	return true
}

// clientAddress returns the client's address as the gateway has determined it. The port is not passed on.
func clientAddress(r *http.Request) string {
	if ip := r.Header.Get("X-Forwarded-For"); net.ParseIP(ip) != nil {
		return net.JoinHostPort(ip, "0")
	}
	return r.RemoteAddr
}

var spinVariableFunctions = []hostFunction{{"get", "iii:", getSpinVariable}}

// Cases of the error variant of Spin's variables. Each carries a message.
const (
	variableErrInvalidName = iota
	variableErrUndefined
	variableErrProvider
)

// getSpinVariable (name, result) returns a variable of the component.
func getSpinVariable(c *Call, p []uint64) {
	value, err := spin.Env(c.config.Env).Variable(c.readString(p[0], p[1]))
	switch result := p[2]; {
	case errors.Is(err, spin.ErrInvalidName):
		c.putErrorText(result, variableErrInvalidName, err)
	case errors.Is(err, spin.ErrUndefined):
		c.putErrorText(result, variableErrUndefined, err)
	case err != nil:
		c.putErrorText(result, variableErrProvider, err)
	default:
		c.putUint8(result, 0)
		putList(c, result+4, value)
	}
}

// putErrorText writes a failed result whose error is a case with a message.
func (c *Call) putErrorText(p uint64, code byte, err error) {
	c.putResourceError(p, code)
	putList(c, p+8, strings.ToValidUTF8(err.Error(), "\uFFFD"))
}

// spinStoreFunctions are the functions that versions 2 and 3 of Spin's key-value interface have in common.
var spinStoreFunctions = []hostFunction{
	{"[static]store.open", "iii:", withSpinErrors(openBucket)},
	{"[method]store.get", "iiii:", withSpinErrors(getKey)},
	{"[method]store.set", "iiiiii:", withSpinErrors(setKey)},
	{"[method]store.delete", "iiii:", withSpinErrors(deleteKey)},
	{"[method]store.exists", "iiii:", withSpinErrors(keyExists)},
}

var spinStore2Functions = slices.Concat(spinStoreFunctions, []hostFunction{
	{"[method]store.get-keys", "ii:", withSpinErrors(func(c *Call, p []uint64) {
		keys, _, err := c.allKeys(getResource[bucketName](c, p[0]))
		if c.putStoreResult(p[1], 4, err) {
			c.putStrings(p[1]+4, keys)
		}
	})},
	{"[resource-drop]store", "i:", dropResource},
})

var spinStore3Functions = slices.Concat(
	asyncFunctions(spinStoreFunctions...),
	asyncFunctions(hostFunction{"[method]store.get-keys", "ii:", streamKeys}),
	[]hostFunction{{"[resource-drop]store", "i:", dropResource}},
)

// spinStoreErrOffset converts an error of wasi:keyvalue to Spin's variant, which has the same cases after one of its own.
const spinStoreErrOffset = 1

// withSpinErrors adapts a function of wasi:keyvalue, whose last parameter points to its result.
func withSpinErrors(run func(*Call, []uint64)) func(*Call, []uint64) {
	return func(c *Call, p []uint64) {
		run(c, p)
		if result := c.Room(c.mod, uint32(p[len(p)-1]), 8); result[0] != 0 {
			result[4] += spinStoreErrOffset
		}
	}
}

// streamKeys (store, result) returns a stream of all keys, and a future with the outcome.
func streamKeys(c *Call, p []uint64) {
	keys, size, err := c.allKeys(getResource[bucketName](c, p[0]))
	release, reserveErr := c.reserveForStream(size)
	if reserveErr != nil {
		keys, err = nil, reserveErr
	}

	c.putUint32(p[1], c.addListStream(len(keys), 8, func(at uint64, i int) { putList(c, at, keys[i]) }, release))
	c.putUint32(p[1]+4, c.addReadyFuture(func(at uint64) {
		c.putUint8(at, 0)
		if err != nil {
			c.putErrorText(at, storeErrOther+spinStoreErrOffset, err)
		}
	}))
}

// reserveForStream counts the elements that the host holds for a stream as the guest's memory. release is never nil.
func (c *Call) reserveForStream(bytes int64) (release func(), _ error) {
	session := c.hostCallState().session
	if session.Reserve(bytes) != nil {
		return func() {}, errResultTooLarge
	}
	return func() { session.Release(bytes) }, nil
}
