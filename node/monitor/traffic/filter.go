package traffic

import (
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	maxLastRequests = 1000
	maxAlternatives = 32  // statuses or methods in one query
	maxPatternBytes = 256 // the length at which the gateway truncates paths
)

// Filter selects requests as an admin.TailQuery describes.
type Filter struct {
	query    admin.TailQuery
	statuses []func(*request) bool
	path     []string // the pattern, split at each *

	onlyErrors bool // no request that has succeeded can match
}

// NewFilter validates a query.
func NewFilter(q admin.TailQuery) (*Filter, error) {
	switch {
	case q.Last < 0 || q.Last > maxLastRequests:
		return nil, fmt.Errorf("invalid number of recent requests %d: expected 0 to %d", q.Last, maxLastRequests)
	case q.Slowest < 0:
		return nil, fmt.Errorf("invalid number of slowest requests %d: expected a positive number", q.Slowest)
	case q.MinDuration < 0:
		return nil, fmt.Errorf("invalid minimum duration %v: expected a positive duration, like 200ms", q.MinDuration)
	case len(q.Status) > maxAlternatives || len(q.Method) > maxAlternatives:
		return nil, fmt.Errorf("too many statuses or methods: the limit is %d of each", maxAlternatives)
	case len(q.Path) > maxPatternBytes:
		return nil, fmt.Errorf("the path filter has %d bytes, but only the first %d bytes of a path are recorded", len(q.Path), maxPatternBytes)
	case q.Path != "" && q.Path[0] != '/' && q.Path[0] != '*':
		return nil, fmt.Errorf("invalid path filter %q: it must start with / or *", q.Path)
	case strings.Contains(q.Path, "?"):
		return nil, fmt.Errorf("invalid path filter %q: query strings are not recorded, and the only wildcard is *", q.Path)
	}
	f := &Filter{query: q, onlyErrors: len(q.Status) > 0}
	for _, s := range q.Status {
		match, err := parseStatus(s)
		if err != nil {
			return nil, err
		}
		f.statuses = append(f.statuses, match)
		f.onlyErrors = f.onlyErrors && slices.Contains([]string{"error", "refused", "exception", "5xx"}, s)
	}
	if q.Path != "" {
		f.path = strings.Split(escapePattern(q.Path), "*")
		if len(f.path) == 1 { // a prefix
			f.path = append(f.path, "")
		}
	}
	return f, nil
}

// escapePattern percent-encodes the bytes that cannot occur in an escaped path, so that /café finds /caf%C3%A9.
func escapePattern(pattern string) string {
	var b strings.Builder
	for _, c := range []byte(pattern) {
		if c <= ' ' || c > '~' {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}

func parseStatus(text string) (func(*request) bool, error) {
	s := strings.ToLower(strings.TrimSpace(text))
	switch s {
	case "error":
		return isError, nil
	case "refused":
		return func(r *request) bool { return r.Failure != nil && r.Failure.Refused }, nil
	case "exception":
		return func(r *request) bool { return r.Failure != nil && r.Failure.Exception }, nil
	case "1xx", "2xx", "3xx", "4xx", "5xx":
		return func(r *request) bool { return r.Status/100 == int(s[0]-'0') }, nil
	}
	if code, err := strconv.Atoi(s); err == nil && code >= 100 && code <= 599 {
		return func(r *request) bool { return r.Status == code }, nil
	}
	return nil, fmt.Errorf("invalid status %.40q: expected a code like 404, a class like 5xx, or one of error, refused and exception", text)
}

// parseFilter is the inverse of admin.TailQuery.Values.
func parseFilter(v url.Values) (_ *Filter, err error) {
	q := admin.TailQuery{
		Function: v.Get("function"),
		Status:   v["status"],
		Method:   v["method"],
		Path:     v.Get("path"),
		Region:   perigee.Region(v.Get("region")),
		Node:     perigee.NodeID(v.Get("node")),
		Follow:   v.Get("follow") == "1",
	}
	if q.Search, err = admin.ParseSearch(v); err != nil {
		return nil, err
	}
	if s := v.Get("min_duration"); s != "" {
		if q.MinDuration, err = time.ParseDuration(s); err != nil {
			return nil, fmt.Errorf("invalid parameter min_duration=%.40q: expected a duration, like 200ms", s)
		}
	}
	if s := v.Get("last"); s != "" {
		if q.Last, err = strconv.Atoi(s); err != nil {
			return nil, fmt.Errorf("invalid parameter last=%.40q: expected a number", s)
		}
	}
	if s := v.Get("slowest"); s != "" {
		if q.Slowest, err = strconv.Atoi(s); err != nil {
			return nil, fmt.Errorf("invalid parameter slowest=%.40q: expected a number", s)
		}
	}
	return NewFilter(q)
}

// matches reports whether a request that arrived in the region entry passes the filter.
func (f *Filter) matches(r *request, entry perigee.Region) bool {
	q := &f.query
	return (q.Function == "" || q.Function == r.Function) &&
		(q.Region == "" || q.Region == entry || q.Region == r.Region) &&
		r.Duration >= q.MinDuration &&
		(len(f.statuses) == 0 || slices.ContainsFunc(f.statuses, func(match func(*request) bool) bool { return match(r) })) &&
		(len(q.Method) == 0 || slices.ContainsFunc(q.Method, func(m string) bool { return strings.EqualFold(m, r.Method) })) &&
		(f.path == nil || matchPattern(f.path, r.Path)) &&
		matchesSearch(r, &q.Search)
}

func matchesSearch(r *request, s *admin.Search) bool {
	reason := ""
	if r.Failure != nil {
		reason = r.Failure.Message
	}
	return s.Matches(r.Started, r.Host, r.ID, r.Path, reason)
}

// matchPattern reports whether s consists of two or more parts with any text between them.
func matchPattern(parts []string, s string) bool {
	s, ok := strings.CutPrefix(s, parts[0])
	for _, part := range parts[1 : len(parts)-1] {
		if !ok {
			break
		}
		_, s, ok = strings.Cut(s, part)
	}
	return ok && strings.HasSuffix(s, parts[len(parts)-1])
}
