package acme

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/acme/acmetest"
)

// slowCA passes requests to a CA without a network, and holds back a finalized order for some time.
type slowCA struct {
	*acmetest.CA
	delay    time.Duration
	status   string // the order's status during that time
	signedAt time.Time
}

func (ca *slowCA) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	ca.ServeHTTP(w, r)
	if strings.HasPrefix(r.URL.Path, "/finalize/") {
		ca.signedAt = time.Now()
	}
	if time.Since(ca.signedAt) < ca.delay {
		w.Body.Reset()
		w.Body.WriteString(ca.status)
		w.Header().Set("Retry-After", "20")
	}

	resp := w.Result()
	resp.Header, resp.Request = w.Header(), r
	return resp, nil
}

func TestCAMayTakeMinutesToSign(t *testing.T) {
	const processing = `{"status": "processing"}`
	const invalid = `{"status": "invalid", "error": {"type": "urn:ietf:params:acme:error:caa"}}`
	for _, test := range []struct {
		delay              time.Duration
		status             string
		fails, undelivered bool
	}{
		{4 * time.Minute, processing, false, false},
		{time.Hour, processing, true, true},
		{time.Hour, invalid, true, false},
	} {
		ca := &slowCA{CA: acmetest.NewCA(t), delay: test.delay, status: test.status}
		synctest.Test(t, func(t *testing.T) {
			c, err := New(Config{Directory: ca.Directory()})
			if err != nil {
				t.Fatal(err)
			}
			c.ca.HTTPClient.Transport = ca
			account, err := c.Register(t.Context())
			if err != nil {
				t.Fatal(err)
			}

			_, err = c.OrderWithChallenge(t.Context(), account, "shop.example", nil, TypeHTTP)
			if (err != nil) != test.fails || errors.Is(err, ErrNotDelivered) != test.undelivered {
				t.Errorf("%+v: %v", test, err)
			}
			if n := ca.Orders("shop.example"); n != 1 {
				t.Errorf("%+v: %d orders", test, n)
			}
		})
	}
}
