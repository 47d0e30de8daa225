// Command middleware protects an origin with API keys. It rejects requests without a valid key at the edge, and
// forwards the others with the key removed. Bodies stream in both directions without passing through the module.
package main

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"net/http"
	"os"
	"strings"

	"github.com/perigee-edge/perigee/guest"
)

func init() { guest.Middleware(requireAPIKey) }

func main() {} // main does not run in a function; init registers the handler

// requireAPIKey requires a valid X-Api-Key header. KEYS lists the hexadecimal SHA-256 hashes of the keys, because the
// manifest is not secret.
func requireAPIKey(origin http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isValidKey(r.Header.Get("X-Api-Key")) {
			w.Header().Set("WWW-Authenticate", "ApiKey")
			http.Error(w, "Send your key in the header X-Api-Key.", http.StatusUnauthorized)
			return
		}
		r.Header.Del("X-Api-Key")
		w.Header().Set("X-Checked-In", r.Header.Get("Perigee-Region"))
		origin.ServeHTTP(w, r)
	})
}

func isValidKey(key string) bool {
	sum := sha256.Sum256([]byte(key))
	got, found := hex.EncodeToString(sum[:]), 0
	for good := range strings.FieldsSeq(os.Getenv("KEYS")) {
		found |= subtle.ConstantTimeCompare([]byte(got), []byte(good))
	}
	return found == 1
}
