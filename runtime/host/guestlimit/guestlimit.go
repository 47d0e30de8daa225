// Package guestlimit serves the rate limit binding of Workers. Each node counts in its own memory, so a call makes no round trip.
// Functions do not share a namespace, because most projects copy the same ID from an example.
//
// A guest posts a key to http://local.ratelimit.internal/?namespace=ID&limit=N&period=SECONDS. The response is "true" if the
// call is within the limit, and "false" otherwise.
package guestlimit

import (
	"fmt"
	"hash/maphash"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/ratelimit"
)

// Host is the address of the service.
const Host = "local.ratelimit.internal"

// A full table keeps the keys that are furthest from a full quota. With longer periods, one function's keys could displace
// those of all others.
const maxPeriodSeconds = 60

const maxLimit = 1_000_000_000

// Check returns an error unless the service supports a number of calls in a period of seconds.
func Check(limit, period int) error {
	if limit < 1 || limit > maxLimit || period < 1 || period > maxPeriodSeconds {
		return fmt.Errorf("invalid rate of %d calls in %d seconds: set limit to between 1 and %d, and period to between 1 and %d", limit, period, maxLimit, maxPeriodSeconds)
	}
	return nil
}

// Handler returns the service for a function. Its revisions share their counts, which no other function can use.
func Handler(limiter *ratelimit.Limiter, function string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		limit, _ := strconv.Atoi(query.Get("limit")) // Check rejects the result of a failure
		period, _ := strconv.Atoi(query.Get("period"))
		if err := Check(limit, period); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		var key maphash.Hash
		key.SetSeed(limiter.Seed())
		fmt.Fprintf(&key, "%s %q %d %d ", function, query.Get("namespace"), limit, period)
		if _, err := io.Copy(&key, r.Body); err != nil {
			http.Error(w, "read the key: "+err.Error(), http.StatusBadRequest)
			return
		}
		quota := ratelimit.NewQuota(&perigee.RateLimit{Requests: limit, Per: perigee.Duration(time.Duration(period) * time.Second)})
		wait, _, _ := limiter.Take(key.Sum64(), quota, time.Now())
		result := strconv.FormatBool(wait <= 0)
		w.Header().Set("Content-Length", strconv.Itoa(len(result)))
		_, _ = io.WriteString(w, result) // the guest may have ended
	})
}
