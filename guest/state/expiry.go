package state

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// formatTTL formats a TTL for the HTTP API, rounded up to whole seconds. Zero is an error rather than "no expiry", so
// that a TTL computed from a deadline cannot make a value permanent.
func formatTTL(ttl time.Duration) (string, error) {
	if ttl <= 0 {
		return "", fmt.Errorf("invalid TTL %v: it must be positive", ttl)
	}
	return strconv.FormatInt(int64((ttl-1)/time.Second)+1, 10) + "s", nil
}

// splitExpiry removes the expiry parameter from a stored media type. The time is zero if there is no such parameter.
func splitExpiry(contentType string) (mediaType string, expires time.Time) {
	mediaType, rest, _ := strings.Cut(contentType, "; perigee-expires=")
	digits, _, _ := strings.Cut(rest, ";")
	seconds, err := strconv.ParseInt(digits, 10, 64)
	if err != nil {
		return contentType, time.Time{}
	}
	return mediaType + rest[len(digits):], time.Unix(seconds, 0)
}
