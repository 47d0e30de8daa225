package cache

import (
	"strconv"
	"time"
)

// FieldStatus is the name of the Cache-Status response header (RFC 9211).
const FieldStatus = "Cache-Status"

// cacheStatusName identifies this cache in Cache-Status.
const cacheStatusName = "perigee"

// Status describes how the cache handled a request.
type Status struct {
	Hit       bool
	Forward   string // why the request was forwarded to the function, if it was
	Status    int    // the function's status if it differs from the client's, otherwise 0
	TTL       time.Duration
	HasTTL    bool
	Stored    bool
	Collapsed bool
	Detail    string // the detail parameter of Cache-Status; "" omits it
}

// String returns the Cache-Status header value.
func (s Status) String() string {
	b := []byte(cacheStatusName)
	if s.Hit {
		b = append(b, "; hit"...)
	}
	if s.Forward != "" {
		b = append(append(b, "; fwd="...), s.Forward...)
	}
	if s.Status != 0 {
		b = strconv.AppendInt(append(b, "; fwd-status="...), int64(s.Status), 10)
	}
	if s.HasTTL {
		b = strconv.AppendInt(append(b, "; ttl="...), int64(s.TTL/time.Second), 10)
	}
	if s.Stored {
		b = append(b, "; stored"...)
	}
	if s.Collapsed {
		b = append(b, "; collapsed"...)
	}
	if s.Detail != "" {
		b = append(append(b, "; detail="...), s.Detail...)
	}
	return string(b)
}
