package bookmark

import (
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Lifetime is how long a position matters. It exceeds group.MaxStaleness, after which every local read sees the write.
	Lifetime = 10 * time.Second
	// maxEntries bounds the headers and cookies of a Set. Beyond it, all functions are read at their primaries.
	maxEntries = 16
)

// Key stands for a function without revealing its name. Two functions with the same key only read at their primaries more often.
type Key uint32

// AllFunctions is the key of a position that applies to every function.
const AllFunctions Key = 0

// KeyOf returns the key of a function.
func KeyOf(function string) Key { return Key(max(1, crc32.ChecksumIEEE([]byte(function)))) }

// String returns the text for ParseKey.
func (k Key) String() string { return fmt.Sprintf("%08x", uint32(k)) }

// ParseKey returns AllFunctions for invalid text.
func ParseKey(text string) Key {
	k, err := strconv.ParseUint(text, 16, 32)
	if err != nil {
		return AllFunctions
	}
	return Key(k)
}

// Source says how a Set has learned of a position. Only those that are Written go back to the caller, so a forged or
// unknown position is not renewed with each response.
type Source uint8

// The sources.
const (
	Received Source = iota // from the client or the calling function
	Written                // by this request, or by a function that it has called
)

// Set holds the positions of one request. The zero value is empty. Its methods are safe for concurrent use, and a nil
// Set stays empty.
type Set struct {
	safe atomic.Bool // see MarkSafe

	mu      sync.Mutex // guards the fields below
	entries [Written + 1]map[Key]entry
	changes uint64
}

type entry struct {
	position Position
	change   uint64 // Set.changes after the latest Add
	added    time.Time
}

func (e entry) expired() bool { return time.Since(e.added) > Lifetime }

type contextKey struct{}

// With returns a context for a request and its calls.
func With(ctx context.Context, s *Set) context.Context {
	return context.WithValue(ctx, contextKey{}, s)
}

// From returns the Set of a request, or nil.
func From(ctx context.Context) *Set {
	s, _ := ctx.Value(contextKey{}).(*Set)
	return s
}

// Add makes later reads of a function see the writes up to a position.
func (s *Set) Add(source Source, key Key, p Position) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.entries[source] == nil {
		s.entries[source] = map[Key]entry{}
	}
	entries := s.entries[source]
	maps.DeleteFunc(entries, func(_ Key, e entry) bool { return e.expired() })
	if _, known := entries[key]; !known && len(entries) >= maxEntries {
		key = AllFunctions
	}
	if key == AllFunctions {
		p = Unknown
	}
	s.changes++
	entries[key] = entry{Later(entries[key].position, p), s.changes, time.Now()}
}

// MarkSafe notes that the client's request has a safe method, such as GET.
func (s *Set) MarkSafe() {
	if s != nil {
		s.safe.Store(true)
	}
}

// AddPossibleWrite makes later reads see anything that another node may have written for the request. After MarkSafe, that does not
// go back to the client, or every page view would turn its local reads off.
func (s *Set) AddPossibleWrite() {
	source := Written
	if s != nil && s.safe.Load() {
		source = Received
	}
	s.Add(source, AllFunctions, Unknown)
}

// Required returns the position that a function's reads must see, and a number that rises with each Add that concerns the
// function. Both are zero if there is none.
func (s *Set) Required(key Key) (p Position, change uint64) {
	if s == nil {
		return p, 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, entries := range s.entries {
		for _, k := range [...]Key{key, AllFunctions} {
			if e, ok := entries[k]; ok && !e.expired() {
				p, change = Later(p, e.position), max(change, e.change)
			}
		}
	}
	return p, change
}

// Positions returns the positions from some sources.
func (s *Set) Positions(sources ...Source) (positions map[Key]Position) {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, source := range sources {
		for key, e := range s.entries[source] {
			if e.expired() {
				continue
			}
			if positions == nil {
				positions = map[Key]Position{}
			}
			positions[key] = Later(positions[key], e.position)
		}
	}
	return positions
}

// none is the text of an empty Set, because a header must have a value.
const none = "none"

// Format returns the positions from some sources as "KEY=POSITION,...", or "none".
func (s *Set) Format(sources ...Source) string {
	var pairs []string
	for key, p := range s.Positions(sources...) {
		pairs = append(pairs, key.String()+"="+p.String())
	}
	if pairs == nil {
		return none
	}
	slices.Sort(pairs)
	return strings.Join(pairs, ",")
}

// AddText adds the result of Format. It ignores "".
func (s *Set) AddText(source Source, text string) {
	if text == "" || text == none {
		return
	}
	for pair := range strings.SplitSeq(text, ",") {
		key, position, _ := strings.Cut(pair, "=")
		s.Add(source, ParseKey(key), Parse(position))
	}
}
