package guestlimit

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/ratelimit"
)

func TestEachFunctionNamespaceAndKeyHasItsOwnCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const twice = "limit=2&period=60"
		limiter := ratelimit.New()
		for i, c := range []struct {
			after                      time.Duration
			function, query, key, want string
		}{
			{0, "shop", twice, "a", "true"},
			{0, "shop", twice, "a", "true"},
			{0, "shop", twice, "a", "false"},
			{0, "shop", twice, "b", "true"},
			{0, "blog", twice, "a", "true"},
			{0, "shop", twice + "&namespace=2", "a", "true"},
			{29 * time.Second, "shop", twice, "a", "false"},
			{time.Second, "shop", twice, "a", "true"},
			{0, "shop", twice, "a", "false"},
			{0, "shop", "limit=2&period=61", "a", "invalid rate"},
			{0, "shop", "limit=x&period=60", "a", "invalid rate"},
		} {
			time.Sleep(c.after)
			w := httptest.NewRecorder()
			Handler(limiter, c.function).ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/?"+c.query, strings.NewReader(c.key)))
			if !strings.HasPrefix(w.Body.String(), c.want) {
				t.Errorf("call %d: got %q, want %q", i, w.Body, c.want)
			}
		}
	})
}
