package timeline

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Part is the time that a request has spent on one thing.
type Part struct {
	Kind     Kind
	Name     string // the destination of the calls, or ""
	Calls    int
	Duration time.Duration
}

// Kind classifies a Part. docs/write/testing-and-debugging.md explains each one.
type Kind uint8

// The kinds from State on are calls, and those from State to Send go to replicated storage.
const (
	Other   Kind = iota
	Waiting      // only a state, and never the kind of a Part
	Gateway
	Network
	Cache
	Queue
	Start
	Compute
	Instance
	Timer
	Transfer
	Replicas
	State
	SQL
	Blob
	Send
	Transaction // of a database that runs inside the guest, so its Span takes the time of Compute
	Object
	Function
	Host
	Service
)

var kindNames = [...]string{
	Other: "other", Waiting: "waiting", Gateway: "gateway", Network: "network", Cache: "cache", Queue: "queue", Start: "start",
	Compute: "compute", Instance: "instance", Timer: "timer", Transfer: "transfer", Replicas: "replicas", State: "state", SQL: "sql",
	Blob: "blob", Send: "send", Transaction: "transaction", Object: "object", Function: "function", Host: "host", Service: "service",
}

// String returns the name that users and other nodes see.
func (k Kind) String() string { return kindNames[k] }

func (k Kind) isCall() bool       { return k >= State }
func (k Kind) isReplicated() bool { return k >= State && k <= Send }

const maxNameBytes = 100

// isName reports whether a name needs no escaping in Encode, in a quoted header value or on a terminal.
func isName(name string) bool {
	return len(name) <= maxNameBytes && !strings.ContainsFunc(name, func(c rune) bool { return c <= ' ' || c > '~' || strings.ContainsRune(`"\,;`, c) })
}

// Add adds time to the part of a kind that has no name.
func Add(parts []Part, kind Kind, d time.Duration) []Part {
	if d <= 0 {
		return parts
	}
	if i := slices.IndexFunc(parts, func(p Part) bool { return p.Kind == kind && p.Name == "" }); i >= 0 {
		parts[i].Duration += d
		return parts
	}
	return append(parts, Part{Kind: kind, Duration: d})
}

// Sum returns the duration of all parts.
func Sum(parts []Part) (total time.Duration) {
	for _, p := range parts {
		total += p.Duration
	}
	return total
}

// Sort puts the largest part first.
func Sort(parts []Part) {
	slices.SortStableFunc(parts, func(a, b Part) int { return cmp.Compare(b.Duration, a.Duration) })
}

// Encode returns the parts, separated by spaces. Each is KIND,MICROSECONDS or KIND,MICROSECONDS,CALLS,NAME.
func Encode(parts []Part) string {
	b := make([]byte, 0, 256)
	for i, p := range parts {
		if i > 0 {
			b = append(b, ' ')
		}
		b = strconv.AppendInt(append(append(b, p.Kind.String()...), ','), p.Duration.Microseconds(), 10)
		if p.Kind.isCall() {
			b = append(append(strconv.AppendInt(append(b, ','), int64(p.Calls), 10), ','), p.Name...)
		}
	}
	return string(b)
}

// Decode is the inverse of Encode. It skips malformed parts, and takes the kinds of later releases for Other.
func Decode(text string) (parts []Part) {
	for item := range strings.FieldsSeq(text) {
		fields := append(strings.Split(item, ","), "", "", "")
		micros, err := strconv.ParseUint(fields[1], 10, 44)
		if err != nil || !isName(fields[3]) {
			continue
		}
		kind, d := Kind(max(0, slices.Index(kindNames[:], fields[0]))), time.Duration(micros)*time.Microsecond
		if !kind.isCall() {
			parts = Add(parts, kind, d)
		} else if calls, err := strconv.ParseUint(fields[2], 10, 31); err == nil {
			parts = append(parts, Part{kind, fields[3], int(calls), d})
		}
	}
	return parts
}
