package admin

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode"

	"golang.org/x/net/idna"

	"github.com/perigee-edge/perigee"
)

// Search has the filters that apply to both requests and log lines. A record must match every field that is set.
type Search struct {
	Since   time.Time // inclusive
	Until   time.Time // exclusive
	Host    string    // in any letter case
	Request string    // a request ID
	Text    string    // part of the ID, a line, a path or the reason for a failure, in any letter case
}

// AddTo encodes the search as URL parameters.
func (s *Search) AddTo(v url.Values) {
	for name, t := range map[string]time.Time{"since": s.Since, "until": s.Until} {
		if !t.IsZero() {
			v.Set(name, strconv.FormatInt(unixNano(t), 10))
		}
	}
	for name, text := range map[string]string{"host": s.Host, "request": s.Request, "text": s.Text} {
		if text != "" {
			v.Set(name, text)
		}
	}
}

// unixNano saturates for the years that do not fit.
func unixNano(t time.Time) int64 { return int64(t.Sub(time.Unix(0, 0))) }

// ParseSearch is the inverse of Search.AddTo.
func ParseSearch(v url.Values) (Search, error) {
	s := Search{
		Host:    strings.TrimSuffix(v.Get("host"), "."),
		Request: v.Get("request"),
		Text:    v.Get("text"),
	}
	if strings.ContainsAny(s.Host, "*/ ") || strings.Count(s.Host, ":") == 1 {
		return s, fmt.Errorf("invalid host %.80q: expected one name without a scheme, port or wildcard, like shop.example.com", s.Host)
	}

	if strings.ContainsFunc(s.Host, func(c rune) bool { return c > unicode.MaxASCII }) { // clients send it in Punycode
		ascii, err := idna.Lookup.ToASCII(s.Host)
		if err != nil {
			return s, fmt.Errorf("invalid host %.80q: %w", s.Host, err)
		}
		s.Host = ascii
	}

	for name, t := range map[string]*time.Time{"since": &s.Since, "until": &s.Until} {
		if text := v.Get(name); text != "" {
			ns, err := strconv.ParseInt(text, 10, 64)
			if err != nil {
				return s, fmt.Errorf("invalid parameter %s=%.40q: want Unix nanoseconds", name, text)
			}
			*t = time.Unix(0, ns)
		}
	}
	return s, nil
}

// Covers reports whether a time is within the searched period.
func (s *Search) Covers(t time.Time) bool {
	return !t.Before(s.Since) && (s.Until.IsZero() || t.Before(s.Until))
}

// Matches reports whether the search selects a record with these values.
func (s *Search) Matches(t time.Time, host, id string, texts ...string) bool {
	otherHost := s.Host != "" && !strings.EqualFold(s.Host, host)
	otherRequest := s.Request != "" && s.Request != id
	if otherHost || otherRequest || !s.Covers(t) {
		return false
	}

	part := strings.ToLower(s.Text)
	if part == "" || (len(part) >= minIDPart && strings.Contains(id, part)) {
		return true
	}
	for _, text := range texts {
		if strings.Contains(strings.ToLower(text), part) || strings.Contains(strings.ToLower(unescaped(text)), part) {
			return true
		}
	}
	return false
}

// minIDPart keeps a text such as "404" or "cafe" from selecting, or erasing, the records whose random ID contains it.
const minIDPart = 8

// unescaped decodes a text that has percent escapes, as a path does. It returns "" for any other.
func unescaped(text string) string {
	last := strings.LastIndexByte(text, '%')
	if last < 0 {
		return ""
	}
	if len(text)-last < len("%00") { // a long path is cut anywhere
		text = text[:last]
	}
	decoded, _ := url.PathUnescape(text)
	return decoded
}

// Kept describes the records that a node has searched on its disk.
type Kept struct {
	Since   time.Time `json:"since,omitzero"`    // the oldest record; zero if there is none
	Warning string    `json:"warning,omitempty"` // why records are missing
}

// KeptByEarlierRelease stands for a node that has answered without a Kept.
func KeptByEarlierRelease() *Kept {
	return &Kept{Warning: "the node runs an earlier release, which keeps only recent records in memory"}
}

// LogErasure is the result of EraseLogs on one node.
type LogErasure struct {
	Node    perigee.NodeID `json:"node"`
	Records int            `json:"records"`         // lines and requests that were erased from its disk
	Error   string         `json:"error,omitempty"` // why the node may still have some
}

// EraseLogs erases the log lines and requests that match a search, on all nodes. The function "" stands for all that
// the key may see.
func (c *Client) EraseLogs(ctx context.Context, function string, s Search) ([]LogErasure, error) {
	v := url.Values{"function": {function}}
	s.AddTo(v)
	return c.post[[]LogErasure](ctx, "/v1/erase-logs?"+v.Encode(), nil)
}
